//! The Redis front with a real cluster. `router/tests/redis-clients/run` runs the real libraries against it.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use serde_json::json;

use crate::{
    connections::doctor_says,
    support::{
        Dev, exchange,
        fleet::{Fleet, TIMEOUT},
        place, wait_until, wardlock,
    },
};

/// A connection that shows each reply as one line.
pub(crate) struct Redis<S = TcpStream>(pub(crate) BufReader<S>);

impl Redis {
    pub(crate) fn connect(address: &str) -> Redis {
        wait_until("the Redis port is open", TIMEOUT, || TcpStream::connect(address).is_ok());
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Redis(BufReader::new(stream))
    }
}

impl<S: Read + Write> Redis<S> {
    fn call(&mut self, arguments: &[&[u8]]) -> String {
        let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            bytes.extend([format!("${}\r\n", argument.len()).as_bytes(), argument, b"\r\n"].concat());
        }
        self.0.get_mut().write_all(&bytes).unwrap();
        self.reply()
    }

    pub(crate) fn ask(&mut self, command: &str) -> String {
        self.call(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    /// Checks lines of the form `COMMAND => REPLY`. A reply that ends in `…` is a prefix.
    pub(crate) fn check(&mut self, script: &str) {
        for (command, expected) in script.lines().filter_map(|line| line.trim().split_once(" => ")) {
            let reply = self.ask(command);
            let fits = expected.strip_suffix('…').map_or(reply == expected, |prefix| reply.starts_with(prefix));
            assert!(fits, "{command}: expected {expected}, got {reply}");
        }
    }

    fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let line = line.trim_end();
        match (&line[..1], line[1..].parse::<usize>()) {
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                bytes[..length].escape_ascii().to_string()
            }
            ("*", Ok(length)) => (0..length).map(|_| self.reply()).collect::<Vec<_>>().join(" "),
            ("%", Ok(length)) => format!("%{}", (0..2 * length).map(|_| self.reply()).collect::<Vec<_>>().join(" ")),
            _ => line.to_owned(),
        }
    }
}

#[test]
fn redis_commands_and_scripts_work_on_native_locks() {
    let (_place, dev) = (place(), Dev::anywhere(&["--nodes", "1", "--shards", "2", "--redis-listen", "127.0.0.1:0"]));
    let mut redis = Redis::connect(dev.ready["redis"].as_str().unwrap().strip_prefix("redis://").unwrap());
    commands(&mut redis);
    renewals_by_set(&mut redis);
    refusals(&mut redis);
    scripts_without_a_program(&mut redis);
    scripts(&mut redis);
    pipelines(&mut redis);
    native_clients(&mut redis, &dev);
    redis.check(
        "HELLO 4 => -NOPROTO…
        HELLO 3 AUTH default x SETNAME me => %server wardlock version 7.0.0 proto :3 …
        CLIENT GETNAME => me
        GET free => _
        QUIT => +OK",
    );
}

fn commands(redis: &mut Redis) {
    redis.check(
        "SET a v NX EX 1000 => +OK
        set a w px 1000 nx => $-1
        SET a w NX GET => v
        EXISTS a a free => :2
        TTL free => :-2
        EXPIRE a 10 GT => -REFUSED an expiry takes no options…
        EXPIRE a 86401 => -REFUSED invalid expire time…
        EXPIRE a 86400 => :1
        TTL a => :86…
        SET free v XX EX 10 => $-1
        SET a w IFEQ w EX 10 => $-1
        SET a w XX EX 10 => -REFUSED the key has another value…
        SET a v XX EX 5900 => +OK
        TTL a => :5…
        SET a v IFEQ v EX 4900 => +OK
        TTL a => :4…
        GET a => v
        WARDLOCK.TOKEN a w => $-1
        WARDLOCK.TOKEN a => -REFUSED WARDLOCK.TOKEN needs your value…
        DELEX a IFEQ w => :0
        DEL a a free => :1
        SETNX a v => :1
        PTTL a => :-1
        PEXPIREAT a 1 => :1
        SET a v => -REFUSED SET needs NX, XX or IFEQ; this is Wardlock…
        SET a v NX XX => -ERR syntax error…
        SET a v NX PX 0 => -ERR invalid expire time…
        SET a v NX EX 9223372036854775807 => -REFUSED invalid expire time…
        SET a v NX PX 1.5 => -ERR value is not an integer…
        SETEX a 1 v => -REFUSED SET needs NX…
        INCR a => -REFUSED unknown command 'incr'; this is Wardlock…
        WAITAOF 0 0 0 => -ERR unknown command 'waitaof'…
        CLUSTER SLOTS => -ERR This instance has cluster support disabled…
        CLIENT TRACKING on => -ERR unknown subcommand…
        SET a v IFNE w EX 10 => -REFUSED…
        GET => -ERR wrong number of arguments for 'get' command
        SELECT 1 => -ERR there is only database 0…
        AUTH secret => -ERR AUTH <password> called without any password…
        MULTI => +OK
        SET a v NX => -REFUSED transactions are not supported…
        EXEC => -EXECABORT…
        EXISTS a => :0
        SET short v NX PX 1 => +OK",
    );
    wait_until("the lock expires", TIMEOUT, || redis.ask("GET short") == "$-1");
    assert_eq!(redis.call(&[b"SETNX", "\u{e4} \r\n".as_bytes(), b"\xff\0%41\r\n"]), ":1");
    assert_eq!(redis.call(&[b"GET", "\u{e4} \r\n".as_bytes()]), r"\xff\x00%41\r\n");
    assert_eq!(redis.call(&[b"SETNX", b"largest", &[0xff; 1_024]]), ":1");
    assert!(redis.call(&[b"SETNX", b"a", &[0xff; 1_025]]).starts_with("-REFUSED the value of a lock"));
    assert!(redis.call(&[b"SETNX", b"\xff", b"v"]).starts_with("-REFUSED a key is the name of a lock"));
}

fn renewals_by_set(redis: &mut Redis) {
    redis.check(
        "SET j v NX PXAT 1 => +OK
        SET j v NX GET KEEPTTL => $-1
        SET j w NX PXAT 1 => $-1
        SETEX j 5900 v => +OK
        SET j v XX KEEPTTL GET => v
        TTL j => :5…
        SET j w EX 9 => -REFUSED SET needs NX…
        SET j v XX EXAT 1 => +OK
        SET j ADDED:1@here NX EX 600 => +OK
        SET j ADDED:2@here XX EX 4900 => +OK
        SET j ADDED:3@there XX EX 1 => $-1
        TTL j => :4…
        WAIT 1 0 => :0",
    );
}

/// The scripts that `router/tests/redis-clients/run` does not run, and the arguments that are refused.
fn scripts_without_a_program(redis: &mut Redis) {
    redis.check(
        "Ruby's redlock
        EVALSHA ceb2b2062e40c51a2b3963fd078bc71f11bdc65c 1 lua v 9000 no => $-1
        EVALSHA ceb2b2062e40c51a2b3963fd078bc71f11bdc65c 1 lua v 200000 yes => +OK
        EVALSHA ceb2b2062e40c51a2b3963fd078bc71f11bdc65c 1 lua w 9000 yes => $-1
        EVALSHA ceb2b2062e40c51a2b3963fd078bc71f11bdc65c 1 lua v 590000 no => +OK
        EVALSHA 78d2ca48a6dc9ef6892059792a3a0c5237733d64 1 lua => v :5…
        EVALSHA 8e4905cee18e7c3188d10f2b8b170e403baed34f 1 lua v => :1
        EVALSHA 78d2ca48a6dc9ef6892059792a3a0c5237733d64 1 lua => $-1 :-2
        sherlock 0.3, and python-redis-lock 3.5
        EVALSHA a4fec7708e82eff2f04b4b6cc5327db06fab7634 3 lua v 200 => :1
        EVALSHA 2e1257df468c334a0dcc2ca4577c3c13f32fce24 1 lua 590 v => :0
        TTL lua => :5…
        EVALSHA 55aab60f930aa7812474a8f26f53a209edf7b8e1 2 lua v => :1
        Laravel's refresh, which removes the expiry if its time is 0
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua v 600 => :0
        SETNX lua v => :1
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua v 0 => :1
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua w 0 => :0
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua w 600 => :0
        TTL lua => :-1
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua v 5900 => :1
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua v 0 => -REFUSED the expiry of a lock cannot be removed…
        EVALSHA d5f94f1848f0c54fff99d99dbc4d54184a157c02 1 lua v 172800 => -REFUSED invalid expire time…
        TTL lua => :5…
        read-only calls, and redlock-universal's batch
        EVALSHA_RO 78d2ca48a6dc9ef6892059792a3a0c5237733d64 1 lua => v :5…
        EVALSHA_RO 8e4905cee18e7c3188d10f2b8b170e403baed34f 1 lua v => -ERR Write commands are not allowed…
        DEL lua => :1
        EVALSHA 514d8d1b08387624661da2a9098d3949b633eb3a 1 lua v 9000 => -REFUSED acquireBatch…
        sherlock without an expiry, another database, and Redisson 3.18
        EVALSHA 7bcdefae3714859f68f1f2377bddae74a1af9391 1 lua v -1 => -ERR invalid expire time…
        EVALSHA 1b77b94aa78451d55dfa97e18819bfbfc596cb5b 1 lua 1 v 9000 => -ERR there is only database 0…
        EVALSHA dad0f8d619e548e04f21fb48d50be5034df3adae 1 lua 9000 v => -REFUSED only getLock() of Redisson 3.24…
        EXISTS lua => :0",
    );
}

fn refusals(redis: &mut Redis) {
    let (long, many) = (format!("SET k {} NX", "x".repeat(1 << 20)), format!("DEL{}", " k".repeat(300)));
    for refused in ["WATCH k", "EXEC", "MULTI x", "SUBSCRIBE c", "MONITOR", "SELECT 1", "AUTH me x", &long, &many] {
        assert!(redis.ask(refused).starts_with('-'), "{refused:.20}");
        redis.check("SET k v NX => +OK\nDEL k => :1");
    }
    let silent = b"CLIENT REPLY SKIP\r\nSETNX k v\r\nCLIENT REPLY OFF\r\nINCR k\r\nPING\r\n";
    redis.0.get_mut().write_all(silent).unwrap();
    redis.check("CLIENT REPLY ON => +OK\nMULTI => +OK\nRESET => +RESET\nAUTH default x => +OK\nDEL k => :1");
}

fn scripts(redis: &mut Redis) {
    let source = "-- Unlock.\r\nif redis.call ( 'GET', KEYS[ 1 ] )==ARGV[1]\tthen\nreturn redis.call(\"Del\",KEYS[1]);
        else return 0 end";
    let sha = redis.call(&[b"SCRIPT", b"LOAD", source.as_bytes()]);
    for changed in [source.replace("==", "~="), source.replace("\r\n", " "), format!("--[[\n{source}\n--]]")] {
        assert!(redis.call(&[b"EVAL", changed.as_bytes(), b"1", b"s", b"v"]).starts_with("-REFUSED unknown script"));
    }
    for comment in ["--[[ a\nb ]]", "--[=[ ]] ]=]", "--[ a\n"] {
        let commented = source.replace("then", &format!("then {comment}"));
        assert_eq!(redis.call(&[b"EVAL", commented.as_bytes(), b"1", b"s", b"v"]), ":0", "{comment}");
    }
    assert!(
        redis.call(&[b"SCRIPT", b"LOAD", format!("{source} --[[").as_bytes()]).starts_with("-REFUSED unknown script")
    );
    // The scripts of node-redlock 5 and Spring Integration, which need no loading.
    let (all, renew_all) = ("96da70f7716f27d278a5218544df37fd8b0a5e4c", "aed6f382e410db8ba7926d4e5e9aab410bf2a78a");
    let obtain = "175897a4e379e99e79a54937be09226f76cdcfe5";
    redis.check(&format!(
        "EVALSHA {obtain} 1 s v 600000 => :1
        EVALSHA {obtain} 1 s v 600000 => :1
        EVALSHA {obtain} 1 s w 600000 => $-1
        EVALSHA {all} 3 r s t w 600000 => :0
        EXISTS r t => :0
        EVALSHA {sha} 1 s w => :0
        EVALSHA {sha} 1 s v => :1
        EVALSHA {all} 3 r s t w 600000 => :3
        EVALSHA {renew_all} 3 r s t w 600000 => :3
        EVALSHA {renew_all} 2 r free w 600000 => :0
        EVALSHA {sha} 2 s => -ERR the number of keys…
        EVALSHA {sha} 1 s => -REFUSED the script lacks an argument
        SCRIPT EXISTS {sha} 00 => :1 :0
        EVALSHA 00 0 => -NOSCRIPT…"
    ));
}

fn pipelines(redis: &mut Redis) {
    let round = |n: usize| format!("SETNX p{0} {n}\r\nSETNX p{0} x\r\nECHO {n}\r\nGET p{0}\r\nDEL p{0}\r\n", n % 30);
    redis.0.get_mut().write_all((0..120).map(round).collect::<String>().as_bytes()).unwrap();
    for n in 0..120 {
        assert_eq!([(); 5].map(|()| redis.reply()).join(" "), format!(":1 :0 {n} {n} :1"));
    }
}

fn native_clients(redis: &mut Redis, dev: &Dev) {
    let session = dev.open("worker", 600.0);
    assert_eq!(redis.ask("SET n v NX EX 600"), "+OK");
    assert_eq!(dev.acquire("n", &session).status, 409);
    let token: u64 = redis.ask("WARDLOCK.TOKEN n v")[1..].parse().unwrap();
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| dev.post("/locks/n/acquire", &json!({"sessionId": session, "wait": 100})));
        dev.until("/locks?contended=true", TIMEOUT, |answer| answer.body.contains("worker"));
        redis.check("EXPIRE n 600 => :1\nDEL n => :1");
        assert!(waiter.join().unwrap().number("fencingToken") > token);
    });
    redis.check(
        "SET n v NX => $-1
        GET n => wardlock:native
        DELEX n IFEQ wardlock:native => :0
        DEL n => -REFUSED lock \"n\" is held by the native client \"worker\"…
        PEXPIRE n 100 => -REFUSED lock…
        SET n v XX EX 9 => -REFUSED the key has another value…",
    );
    assert!(dev.get("/metrics").body.contains(r#"op="redis_acquire""#));
}

#[test]
fn a_redis_lock_outlives_its_gateway_and_any_other_serves_it() {
    let mut fleet = Fleet::unstarted();
    let [of_node, of_router, http] = [5, 6, 7].map(|offset| fleet.address(offset));
    fleet.start(1, &format!("--bootstrap --data-dir d1 --redis-listen {of_node}"));
    fleet.settle(1, 1);
    let router =
        format!("router --join {} --certs certs --listen-http {http} --redis-listen {of_router}", fleet.address(1));
    fleet.spawn(2, &router);
    Redis::connect(&of_router).check("SET a v NX EX 600 => +OK\nSET b v NX => +OK");
    fleet.kill(2);
    Redis::connect(&of_node).check("SET a w NX => $-1\nGET a => v\nEXPIRE a 5900 => :1\nDEL b => :1");
    fleet.spawn(2, &router);
    Redis::connect(&of_router).check("TTL a => :5…\nDELEX a IFEQ v => :1\nSET a w NX => +OK");
    let taken = fleet.fails(&router.replace(&http, &fleet.address(8)));
    assert!(taken.contains(&format!("TCP port {}", fleet.base + 6)), "{taken}");
}

#[test]
fn a_refusal_on_a_held_key_is_logged_counted_and_a_finding() {
    let mut fleet = Fleet::unstarted();
    fleet.start(
        1,
        &format!(
            "--bootstrap --data-dir d1 --certs-hint {} --redis-listen {}",
            fleet.dir.path().join("certs").display(),
            fleet.address(5)
        ),
    );
    fleet.settle(1, 1);
    Redis::connect(&fleet.address(5)).check(
        "CLIENT SETNAME billing => +OK
        SET a v NX EX 600 => +OK
        PERSIST free => -REFUSED…
        PERSIST a => -REFUSED…
        SET a w XX EX 9 => -REFUSED…
        EVAL abc 2 free a => -REFUSED unknown script…
        EVALSHA 0123 1 a => -NOSCRIPT…",
    );
    for refused in ["command PERSIST", "command SET", "script a9993e364706816aba3e25717850c26c9cd0d89d", "script 0123"]
    {
        fleet.logs(1, &format!("{refused} was refused on a held key"));
        doctor_says(fleet.base + 1, &format!("{refused} of the client \"billing 127.0.0.1\""));
    }
    let metrics = exchange(fleet.base + 1, "GET", "/metrics", b"", &[]).unwrap().body;
    assert!(metrics.contains("wardlock_redis_held_key_refusals_total 4\n"), "{metrics}");
    assert!(metrics.contains("wardlock_redis_refusals_total 5\n"), "{metrics}");
}

#[test]
fn an_unknown_script_is_logged_counted_and_a_finding_however_it_arrives() {
    let mut fleet = Fleet::unstarted();
    let (certs, address) = (fleet.dir.path().join("certs"), fleet.address(5));
    fleet.start(1, &format!("--bootstrap --data-dir d1 --certs-hint {} --redis-listen {address}", certs.display()));
    fleet.settle(1, 1);
    let mut redis = Redis::connect(&address);
    // A new spelling of a known script is no refusal. Its SHA-1 is unknown until the client loads it.
    let known = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('unlink',KEYS[1]) else return 0 end";
    let (known_sha, load) = (
        "3b1bef67ff2d681023c7844f41d8d0e4df3a178c",
        format!("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${}\r\n{known}", known.len()),
    );
    redis.0.get_mut().write_all(format!("EVALSHA {known_sha} 0\r\n{load}\r\n").as_bytes()).unwrap();
    assert!(redis.reply().starts_with("-NOSCRIPT"));
    assert_eq!(redis.reply(), known_sha);

    let oversized = format!("SCRIPT LOAD {} => -REFUSED…", "x".repeat(1 << 17));
    let cases = [
        ("SCRIPT LOAD a => -REFUSED unknown script…", "script 86f7e437faa5a7fce15d1ddcb9eaeaea377667b8"),
        ("EVAL b 0 => -REFUSED unknown script…", "script e9d71f5ee7c92d6dc9e92ffdad17b8bd49418f98"),
        ("EVAL_RO c 1 free => -REFUSED unknown script…", "script 84a516841ba77a5b4648de2cd0dfcb30ea46dbb4"),
        ("EVALSHA 01 1 free => -NOSCRIPT…", "script 01"),
        ("EVALSHA_RO 02 0 => -NOSCRIPT…", "script 02"),
        ("MULTI => +OK\nEVALSHA 03 0 => -REFUSED…\nEXEC => -EXECABORT…", "script 03"),
        ("FUNCTION LOAD a => -REFUSED…", "command FUNCTION"),
        ("FCALL renew 1 free => -REFUSED…", "command FCALL"),
        (&oversized, "oversized command"),
    ];
    for (commands, refused) in cases {
        redis.check(commands);
        fleet.logs(1, &format!("{refused}\""));
        doctor_says(fleet.base + 1, &format!("{refused} of the client"));
    }
    let metrics = exchange(fleet.base + 1, "GET", "/metrics", b"", &[]).unwrap().body;
    assert!(metrics.contains(&format!("wardlock_redis_refusals_total {}\n", cases.len())), "{metrics}");
}

#[test]
fn the_cli_says_whether_a_script_is_supported() {
    let dir = tempfile::tempdir().unwrap();
    let known = "\u{feff}-- Ours\r\nif redis.call('GET',KEYS[1])==ARGV[1] then\r\nreturn redis.call('del',KEYS[1]) else return 0 end";
    for (file, text) in [("known", known), ("other", &known.replace("==", "~=")), ("empty", "\n")] {
        std::fs::write(dir.path().join(file), text).unwrap();
    }
    for (arguments, status, words) in [
        ("known", 0, "yes"),
        ("known -o json", 0, r#""supported":true"#),
        ("known other", 3, "no: unknown script"),
        ("empty", 2, "empty: the file is empty"),
        ("missing", 2, "missing: No such file"),
    ] {
        let output = wardlock().current_dir(&dir).args(["redis", "check"]).args(arguments.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(status) && text.contains(words), "{arguments}: {text}");
    }
}
