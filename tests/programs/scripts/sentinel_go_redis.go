// With "publish", increments a counter through Sentinel, and prints and publishes it.
// With "subscribe", prints what is published.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"gopkg.in/redis.v5"
)

var timeout, _ = time.ParseDuration(os.Getenv("TIMEOUT") + "s")

func publish(client *redis.Client) error {
	count, err := client.Incr("go-redis").Result()
	if err != nil {
		return err
	}
	fmt.Println(count)
	return client.Publish("go-redis", fmt.Sprint(count)).Err()
}

func subscribe(client *redis.Client) error {
	subscription, err := client.Subscribe("go-redis")
	if err != nil {
		return err
	}
	defer subscription.Close()
	for err == nil {
		var received interface{}
		received, err = subscription.ReceiveTimeout(timeout)
		if message, ok := received.(*redis.Message); ok {
			fmt.Println(message.Payload)
		}
	}
	return err
}

func main() {
	options := redis.FailoverOptions{MasterName: "mymaster", Password: os.Getenv("PASSWORD"), ReadTimeout: timeout}
	for _, port := range strings.Fields(os.Getenv("SENTINEL_PORTS")) {
		options.SentinelAddrs = append(options.SentinelAddrs, "127.0.0.1:"+port)
	}
	client, step := redis.NewFailoverClient(&options), publish
	if os.Args[1] == "subscribe" {
		step = subscribe
	}
	for range time.Tick(100 * time.Millisecond) {
		if err := step(client); err != nil {
			log.Print(err)
		}
	}
}
