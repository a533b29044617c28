"""The scripts of two rows: the commands that BullMQ calls for a job, and a rate limiter."""

from __future__ import annotations

from hashlib import sha1

import msgpack

Command = tuple[bytes, ...]

_QUEUE = b"bull:bench:"
_NOW_MS = 1_800_000_000_000

ADD_JOB = b"""
local wait, paused, meta, counter = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local events, marker = KEYS[8], KEYS[9]
local header, options = cmsgpack.unpack(ARGV[1]), cmsgpack.unpack(ARGV[3])
local prefix, name, timestamp = header[1], header[3], header[4]
local id = tostring(redis.call('INCR', counter))
local events_max = redis.call('HGET', meta, 'opts.maxLenEvents') or 10000
redis.call('HMSET', prefix .. id, 'name', name, 'data', ARGV[2], 'opts', cjson.encode(options),
  'timestamp', timestamp, 'delay', options.delay or 0, 'priority', options.priority or 0)
redis.call('XADD', events, '*', 'event', 'added', 'jobId', id, 'name', name)
local is_paused = redis.call('HMGET', meta, 'paused', 'concurrency')[1]
redis.call('LPUSH', is_paused and paused or wait, id)
redis.call('ZADD', marker, 0, '0')
redis.call('XADD', events, 'MAXLEN', '~', events_max, '*', 'event', 'waiting', 'jobId', id)
return id
"""
FINISH_JOB = b"""
local wait, active, events, stalled, delayed = KEYS[1], KEYS[2], KEYS[4], KEYS[5], KEYS[7]
local meta, completed, marker = KEYS[9], KEYS[11], KEYS[14]
local now, options = ARGV[2], cmsgpack.unpack(ARGV[8])

local function complete(id, job)
  assert(redis.call('EXISTS', job) == 1)
  assert(redis.call('SCARD', job .. ':dependencies') == 0)
  assert(redis.call('ZCARD', job .. ':unsuccessful') == 0)
  assert(redis.call('GET', job .. ':lock') == options.token)
  redis.call('DEL', job .. ':lock')
  redis.call('SREM', stalled, id)
  redis.call('HMGET', job, 'parentKey', 'parent', 'deid')
  assert(redis.call('LREM', active, -1, id) == 1)
  local events_max = redis.call('HGET', meta, 'opts.maxLenEvents') or 10000
  redis.call('XTRIM', events, 'MAXLEN', '~', events_max)
  redis.call('HINCRBY', job, 'atm', 1)
  redis.call('ZADD', completed, now, id)
  redis.call('HSET', job, ARGV[3], ARGV[4], 'finishedOn', now)
  redis.call('XADD', events, '*', 'event', ARGV[5], 'jobId', id, ARGV[3], ARGV[4], 'prev', 'active')
end

local function take()
  redis.call('HMGET', meta, 'paused', 'concurrency', 'max', 'duration')
  redis.call('ZRANGEBYSCORE', delayed, 0, (now + 1) * 4096 - 1, 'LIMIT', 0, 1000)
  local id = redis.call('RPOPLPUSH', wait, active)
  local job = ARGV[7] .. id
  redis.call('SET', job .. ':lock', options.token, 'PX', options.lockDuration)
  redis.call('XADD', events, '*', 'event', 'active', 'jobId', id, 'prev', 'waiting')
  redis.call('HMSET', job, 'processedOn', now)
  redis.call('HINCRBY', job, 'ats', 1)
  redis.call('ZADD', marker, 0, '0')
  return { redis.call('HGETALL', job), id, 0, 0 }
end

if ARGV[1] ~= '' then complete(ARGV[1], KEYS[12]) end
return take()
"""
LIMITER = b"""
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end
return count
"""
_WORKER_OPTIONS = {
    "token": "0" * 36 + ":1", "name": None, "keepJobs": {"count": 0}, "limiter": None,
    "lockDuration": 30_000, "attempts": 0, "maxMetricsSize": "",
    **dict.fromkeys(("fpof", "cpof", "idof", "rdof"), False),
}  # fmt: skip


def call(source: bytes, keys: list[bytes], *arguments: bytes) -> Command:
    """Return the EVALSHA of a script."""
    name = sha1(source, usedforsecurity=False).hexdigest().encode()
    return (b"EVALSHA", name, b"%d" % len(keys), *keys, *arguments)


def add_job(number: int) -> Command:
    """Return the call that adds a job. The first one has the number 0, and gets the ID 1."""
    names = b"wait paused meta id completed delayed active events marker".split()
    header = msgpack.packb([_QUEUE.decode(), "", "square", _NOW_MS + number, *[None] * 6])
    options = msgpack.packb({"attempts": 0})
    return call(ADD_JOB, [_QUEUE + name for name in names], header, b"%d" % number, options)


def finish_job(job: int) -> Command:
    """Return the call that completes a job, if its ID is positive, and takes the next."""
    name = b"%d" % job if job > 0 else b""
    names = b"wait active prioritized events stalled limiter delayed paused meta pc completed"
    keys = [_QUEUE + each for each in (*names.split(), name, b"metrics:completed", b"marker")]
    result = (b"returnvalue", b"%d" % job**2, b"completed", b"1")
    options = msgpack.packb(_WORKER_OPTIONS)
    return call(FINISH_JOB, keys, name, b"%d" % (_NOW_MS + job), *result, _QUEUE, options, b"")
