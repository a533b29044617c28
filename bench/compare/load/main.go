// Load for servers that speak RESP (rafter, Redis) and for etcd, in a closed loop: each client
// waits for the reply to what it has sent before it sends more. Prints one line of JSON.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// load is what the arguments ask for.
type load struct {
	protocol    string
	addresses   []string
	route       string
	clients     int
	pipeline    int
	getPercent  int
	writes      string
	keys        int
	members     int
	valueBytes  int
	wait        int
	warmUp      time.Duration
	measured    time.Duration
	commandsMax int64
	pids        []int
}

// counted is what has happened while it was measured.
type counted struct {
	commands   int64
	errors     int64
	firstError string
	latencies  histogram
}

func (c *counted) fail(reason string) {
	if c.errors == 0 {
		c.firstError = reason
	}
	c.errors++
}

func (c *counted) merge(other *counted) {
	if c.errors == 0 {
		c.firstError = other.firstError
	}
	c.commands += other.commands
	c.errors += other.errors
	c.latencies.merge(&other.latencies)
}

// result is the line that is printed.
type result struct {
	Seconds        float64      `json:"seconds"`
	Commands       int64        `json:"commands"`
	Errors         int64        `json:"errors"`
	FirstError     string       `json:"first_error"`
	Latencies      [][2]float64 `json:"latencies_us"`
	ServersSeconds float64      `json:"servers_cpu_seconds"`
	ProcessSeconds []float64    `json:"process_cpu_seconds"`
	LoadSeconds    float64      `json:"load_cpu_seconds"`
	OtherSeconds   float64      `json:"other_cpu_seconds"`
}

func main() {
	asked, task := arguments()
	var err error
	switch task {
	case "run":
		err = run(asked)
	case "fill":
		err = fill(asked)
	case "probe":
		err = probe(asked)
	default:
		err = fmt.Errorf("no such task: %q", task)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func arguments() (*load, string) {
	asked := &load{}
	task := flag.String("task", "run", "run: measure; fill: write every key once; probe: write one key every few ms")
	addresses := flag.String("addresses", "", "host:port,host:port of the servers")
	pids := flag.String("pids", "", "processes of the servers, whose CPU time is counted")
	flag.StringVar(&asked.protocol, "protocol", "resp", "resp or etcd")
	flag.StringVar(&asked.route, "route", "spread", "spread: clients are dealt to the addresses; cluster: each key goes to its leader, by CLUSTER SLOTS")
	flag.IntVar(&asked.clients, "clients", 1, "clients, each with one pipeline under way")
	flag.IntVar(&asked.pipeline, "pipeline", 1, "commands that a client sends at once")
	flag.IntVar(&asked.getPercent, "gets", 0, "percentage of GET, the rest are writes")
	flag.StringVar(&asked.writes, "writes", "set", "set, hset, lpush-rpop (in turns, on the same key), zadd or sadd")
	flag.IntVar(&asked.keys, "keys", 100_000, "different keys")
	flag.IntVar(&asked.members, "members", 1, "different members of each hash, set and sorted set")
	flag.IntVar(&asked.valueBytes, "value-bytes", 64, "length of a value")
	flag.IntVar(&asked.wait, "wait", 0, "send WAIT for so many replicas after SETs, and check its reply")
	flag.DurationVar(&asked.warmUp, "warm-up", time.Second, "time before the measured one")
	flag.DurationVar(&asked.measured, "measured", 3*time.Second, "measured time")
	flag.Int64Var(&asked.commandsMax, "commands-max", 20_000_000, "end after so many commands at the latest")
	flag.Parse()
	asked.addresses = strings.Split(*addresses, ",")
	for _, pid := range strings.FieldsFunc(*pids, func(r rune) bool { return r == ',' }) {
		number, err := strconv.Atoi(pid)
		if err != nil {
			fmt.Fprintln(os.Stderr, "load: -pids:", err)
			os.Exit(2)
		}
		asked.pids = append(asked.pids, number)
	}
	return asked, *task
}

func run(asked *load) error {
	drive := driveResp
	if asked.protocol == "etcd" {
		drive = driveEtcd
	}
	var before, after usage
	begin := func() (err error) { before, err = usageOf(asked.pids); return }
	end := func() (err error) { after, err = usageOf(asked.pids); return }
	counted, err := drive(asked, begin, end)
	if err != nil {
		return err
	}
	servers, own := after.servers-before.servers, after.load-before.load
	processes := make([]float64, len(after.processes))
	for place := range processes {
		processes[place] = after.processes[place] - before.processes[place]
	}
	return json.NewEncoder(os.Stdout).Encode(result{
		Seconds:        after.at.Sub(before.at).Seconds(),
		Commands:       counted.commands,
		Errors:         counted.errors,
		FirstError:     counted.firstError,
		Latencies:      counted.latencies.rows(),
		ServersSeconds: servers,
		ProcessSeconds: processes,
		LoadSeconds:    own,
		OtherSeconds:   after.machine - before.machine - servers - own,
	})
}
