//! The commands that Wardlock does not have.
//!
//! Clients find out what a server supports by trying it, and fall back only after `ERR unknown command`. But phpredis
//! hides that reply from the program. So a command gets `REFUSED` if a program can rely on it in the Redis version that
//! the gateway reports, and any other command gets that version's `ERR`.

use super::{
    command::{PURPOSE, unsupported},
    resp::Reply,
};

/// The commands of Redis 7.0 for data, messages and functions. Hosted servers often lack the administrative ones.
const RELIED_ON: &str = "append bitcount bitfield bitfield_ro bitop bitpos blmove blmpop blpop brpop brpoplpush bzmpop \
    bzpopmax bzpopmin copy dbsize decr decrby dump expiretime fcall fcall_ro flushall flushdb function geoadd geodist \
    geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit \
    getdel getex getrange getset hdel hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx \
    hstrlen hvals incr incrby incrbyfloat keys lcs lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem \
    lset ltrim mget migrate move mset msetnx object persist pexpiretime pfadd pfcount pfmerge psubscribe publish \
    pubsub punsubscribe randomkey rename renamenx restore rpop rpoplpush rpush rpushx sadd scan scard sdiff sdiffstore \
    setbit setrange sinter sintercard sinterstore sismember smembers smismember smove sort sort_ro spop spublish \
    srandmember srem sscan ssubscribe strlen substr sunion sunionstore sunsubscribe swapdb time touch type watch xack \
    xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard \
    zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember \
    zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange \
    zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore";

/// The commands with which clients examine a server. They work on after an error.
const PROBES: &str = "command config module readonly readwrite role sentinel waitaof";

/// The reply to a command whose name is in lower case.
pub(super) fn reply(name: &str) -> Reply {
    let what = format!("unknown command '{name}'");
    if RELIED_ON.split(' ').any(|known| known == name) {
        unsupported(&what)
    } else {
        Reply::error(format_args!("{what}; {PURPOSE}"))
    }
}

pub(super) fn is_probe(name: &str) -> bool {
    PROBES.split(' ').any(|probe| probe.eq_ignore_ascii_case(name))
}
