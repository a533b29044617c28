<?php
// With "publish", increments a counter through Sentinel, and prints and publishes it.
// With "subscribe", prints what is published. Each attempt has a new client, as a web request does.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port", explode(' ', getenv('SENTINEL_PORTS')));
$parameters = ['password' => getenv('PASSWORD'), 'read_write_timeout' => getenv('TIMEOUT')];
$options = ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => $parameters];

while (true) {
    try {
        $client = new Predis\Client($sentinels, $options);
        if ($argv[1] === 'subscribe') {
            $master = new Predis\Client($client->getConnection()->getMaster());
            foreach ($master->pubSubLoop(['subscribe' => 'predis']) as $message) {
                echo $message->kind === 'message' ? "$message->payload\n" : '';
            }
        } else {
            $count = $client->incr('predis');
            echo "$count\n";
            $client->publish('predis', $count);
        }
    } catch (Predis\PredisException $error) {
        error_log($error->getMessage());
    }
    usleep(100000);
}
