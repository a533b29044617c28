package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// clockTicks is USER_HZ: on Linux 100 for all that /proc shows, whatever the kernel counts in.
const clockTicks = 100

// usage is the CPU time, in seconds, that was used until a moment.
type usage struct {
	at                     time.Time
	servers, load, machine float64
	processes              []float64
}

// usageOf reads the CPU time of the servers' processes, of this one and of the whole machine.
func usageOf(pids []int) (usage, error) {
	now := usage{at: time.Now()}
	for _, pid := range pids {
		seconds, err := processSeconds(pid)
		if err != nil {
			return now, fmt.Errorf("a server has ended: %w", err)
		}
		now.servers += seconds
		now.processes = append(now.processes, seconds)
	}
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
		return now, err
	}
	now.load = time.Duration(own.Utime.Nano() + own.Stime.Nano()).Seconds()
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return now, err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	// cpu user nice system idle iowait irq softirq steal ...: what neither rests nor is stolen.
	for place, field := range strings.Fields(line)[1:8] {
		if place != 3 && place != 4 {
			ticks, _ := strconv.ParseFloat(field, 64)
			now.machine += ticks / clockTicks
		}
	}
	return now, nil
}

// processSeconds returns user and system time of a process, and of its children that have ended.
func processSeconds(pid int) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if fields[0] == "Z" {
		return 0, fmt.Errorf("process %d is a zombie", pid)
	}
	seconds := 0.0
	for _, field := range fields[11:15] {
		ticks, err := strconv.ParseFloat(field, 64)
		if err != nil {
			return 0, err
		}
		seconds += ticks / clockTicks
	}
	return seconds, nil
}
