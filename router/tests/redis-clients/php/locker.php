<?php

// Takes locks with Laravel's cache, over `phpredis` or `predis`. The protocol is described in ../lockers.py.

declare(strict_types=1);

use Illuminate\Cache\RedisStore;
use Illuminate\Contracts\Cache\Lock;
use Illuminate\Redis\RedisManager;

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require 'Predis/autoload.php';

const RENEW = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('expire', KEYS[1], ARGV[2]) else return 0 end";

/** Before Laravel 12, a lock has no `refresh`, so programs renew it with a script of their own. */
function extend(RedisManager $redis, Lock $lock, string $key, int $seconds): bool
{
    if (method_exists($lock, 'refresh')) {
        return $lock->refresh($seconds);
    }
    return (bool) $redis->connection()->eval(RENEW, 1, $key, $lock->owner(), $seconds);
}

[, $client, $port] = $argv;
$redis = new RedisManager(null, $client, ['default' => ['host' => '127.0.0.1', 'port' => (int) $port]]);
$store = new RedisStore($redis);
$owner = 'nobody';

while (($line = fgets(STDIN)) !== false) {
    [$verb, $key, $millis] = explode(' ', trim($line));
    $seconds = intdiv((int) $millis, 1000);
    try {
        // A lock keeps its connection, which may have broken since, so each call makes its own lock object.
        $lock = $verb === 'lock' ? $store->lock($key, $seconds) : $store->restoreLock($key, $owner);
        $owner = $lock->owner();
        $done = match ($verb) {
            'lock' => $lock->get(),
            'extend' => extend($redis, $lock, $key, $seconds),
            'unlock' => $lock->release(),
        };
        echo $done ? "yes\n" : "no\n";
    } catch (Exception $error) {
        echo 'no ', json_encode($error->getMessage()), "\n";
        // Laravel does not always replace a broken connection by itself.
        $redis->purge();
    }
}
