//! One connection: its state, and its pipeline of commands.
//!
//! Libraries send the commands of all their threads over one connection, so commands on different keys run at the same
//! time. Each waits only for the earlier commands on its own keys.

use std::{io, net::SocketAddr, sync::atomic::Ordering, time::Duration};

use bytes::{Buf, BytesMut};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, ready},
    stream::FuturesOrdered,
};
use http::StatusCode;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_io_timeout::TimeoutWriter;
use tokio_util::sync::CancellationToken;
use wardlock_protocol::{Name, Secret};
use wardlock_wire::{
    access::{BEARER_BYTES, Credential, Proof},
    policy::AccessMode,
};

use super::{
    Server,
    command::{self, Command, PURPOSE, REDIS_VERSION, label, lowercase, unsupported},
    locks::{LockCommand, Locks},
    resp::{self, COMMAND_BYTES, Reply},
};
use crate::{
    api::{Answer, Backend, Code, Op, Problem, call::TIMEOUT, capacity::Permit},
    random,
};

/// Maximum number of commands in flight. Later ones wait in the socket.
const IN_FLIGHT: usize = 256;
/// No command starts while this many bytes of replies are unsent. Some clients write a whole pipeline before they read.
const UNSENT_BYTES: usize = 1 << 20;
/// The time that a client has to read more of its replies.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that a command may take after its client has closed the connection. The client may have given up and gone
/// on elsewhere, where a late `DEL` would end its next lock.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a command may wait for earlier ones on its keys. After an outage, the commands that have piled up must
/// not take locks for callers that have given up.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Connection<'a, B> {
    server: &'a Server<B>,
    credential: Credential,
    /// The permit of a connection that has not authenticated, and the gateway's slot that replaces it.
    unauthenticated: Option<OwnedSemaphorePermit>,
    slot: Option<Permit>,
    client: ClientInfo,
    resp3: bool,
    in_multi: bool,
    /// No further command starts.
    is_closing: bool,
    in_flight: FuturesOrdered<BoxFuture<'a, Reply>>,
    /// For each key, a token that is cancelled when its latest command has finished.
    latest: random::Map<Name, CancellationToken>,
    output: BytesMut,
}

/// The facts that `CLIENT` sets and shows.
#[derive(Default)]
struct ClientInfo {
    id: i64,
    address: String,
    name: String,
    library_name: String,
    library_version: String,
}

impl<'a, B: Backend> Connection<'a, B> {
    pub(super) fn new(server: &'a Server<B>, proof: Proof, peer: Option<(SocketAddr, OwnedSemaphorePermit)>) -> Self {
        let id = server.last_client_id.fetch_add(1, Ordering::Relaxed) as i64 + 1;
        let (from, unauthenticated) = peer.unzip();
        let address = from.map(|from| from.to_string()).unwrap_or_default();
        Connection {
            server,
            credential: Credential::of(proof),
            unauthenticated,
            slot: None,
            client: ClientInfo { id, address, ..ClientInfo::default() },
            resp3: false,
            in_multi: false,
            is_closing: false,
            in_flight: FuturesOrdered::new(),
            latest: random::Map::default(),
            output: BytesMut::new(),
        }
    }

    /// The commands in flight are polled even while the client does not read, because other connections may wait for
    /// the session that one of them opens.
    pub(super) async fn run(mut self, stream: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let (mut reader, writer) = tokio::io::split(stream);
        let mut writer = Box::pin(TimeoutWriter::new(writer));
        writer.as_mut().set_timeout_pinned(Some(WRITE_TIMEOUT));
        let authenticate_by = Instant::now() + self.server.config.header_timeout;
        let mut stopping = std::pin::pin!(self.server.stopping.cancelled());
        let (mut input, mut has_ended, mut is_unsent) = (BytesMut::new(), false, false);
        loop {
            self.start_commands(&mut input).await;
            is_unsent |= !self.output.is_empty();
            if (has_ended || self.is_closing) && self.in_flight.is_empty() && !is_unsent {
                break;
            }
            let reads = !has_ended && !self.is_closing && input.len() < COMMAND_BYTES;
            input.reserve(4_096);
            let (is_waiting, output) = (!self.in_flight.is_empty(), &mut self.output);
            tokio::select! {
                biased;
                () = sleep_until(authenticate_by), if self.slot.is_none() => return Err(io::ErrorKind::TimedOut.into()),
                () = &mut stopping, if !self.is_closing => self.is_closing = true,
                Some(reply) = self.in_flight.next() => reply.encode(self.resp3, &mut self.output),
                sent = async { writer.write_all_buf(output).await.and(writer.flush().await) }, if is_unsent => {
                    sent?;
                    is_unsent = false;
                }
                read = reader.read_buf(&mut input), if reads => has_ended = !matches!(read, Ok(1..)),
                () = sleep(CLOSE_TIMEOUT), if has_ended && is_waiting => return Ok(()),
            }
        }
        writer.shutdown().await?;
        // Closing a socket with unread input resets it, and the client would lose the last reply.
        let _ = timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
        Ok(())
    }

    /// Starts the complete commands in `input`, as far as there is room.
    async fn start_commands(&mut self, input: &mut BytesMut) {
        while !self.is_closing && self.in_flight.len() < IN_FLIGHT && self.output.len() < UNSENT_BYTES {
            if self.slot.is_none() && (self.credential.proof != Proof::Nothing || self.credential.bearer.is_some()) {
                self.slot = self.server.slots.take();
                if self.slot.is_none() {
                    return self.close_with(Reply::error("max number of clients reached"));
                }
                self.unauthenticated = None;
            }
            let (arguments, length) = match resp::parse(input) {
                Ok(Some(parsed)) => parsed,
                Ok(None) => return,
                Err(error) => return self.close_with(Reply::error(format_args!("Protocol error: {error}"))),
            };
            if let [name, arguments @ ..] = &arguments[..] {
                self.start(&lowercase(name), arguments).await;
            }
            input.advance(length);
        }
    }

    async fn start(&mut self, name: &str, arguments: &[&[u8]]) {
        let reply = match (name, arguments) {
            ("quit", _) => return self.close_with(Reply::OK),
            ("exec" | "discard", _) => {
                self.in_multi = false;
                Err(Reply::Error(format!("EXECABORT transactions are not supported, and nothing was run; {PURPOSE}")))
            }
            // The client has sent these without waiting for the refusal of MULTI, and expects all or none to run.
            _ if self.in_multi => Err(unsupported("transactions are not supported, so send DISCARD")),
            ("auth", [token] | [_, token]) => self.authenticate(token).await,
            ("hello", _) => self.hello(arguments).await,
            _ if self.slot.is_none() => Err(needs_token()),
            ("multi", _) => {
                self.in_multi = true;
                Err(unsupported("transactions are not supported"))
            }
            ("client", [subcommand, rest @ ..]) => self.client.run(&lowercase(subcommand), rest),
            _ => match command::parse(name, arguments, &self.server.scripts) {
                Ok(Command::Lock(command)) => return self.start_lock_command(command),
                Ok(Command::Reply(reply)) | Err(reply) => Ok(reply),
            },
        };
        self.reply(reply.unwrap_or_else(|error| error));
    }

    fn start_lock_command(&mut self, command: LockCommand) {
        if self.in_flight.is_empty() || self.latest.len() >= 4 * IN_FLIGHT {
            self.latest.retain(|_, finished| !finished.is_cancelled());
        }
        let earlier: Vec<_> = command.keys.iter().filter_map(|key| self.latest.remove(key)).collect();
        let finished = CancellationToken::new();
        self.latest.extend(command.keys.iter().map(|key| (key.clone(), finished.clone())));
        let (server, credential) = (self.server, self.credential.clone());
        let client = format!("{} {}", self.client.name, self.client.address);
        let arrived = Instant::now();
        let run = async move {
            let _finished = finished.drop_guard();
            for earlier in earlier {
                earlier.cancelled().await;
            }
            let (command, client, sessions) = (&command, client.trim(), &server.sessions);
            let served = server.api.serve(credential, Op::named(command.action.op(), arrived), |caller| async move {
                if arrived.elapsed() > QUEUE_TIMEOUT {
                    return Err(
                        Code::Overloaded.because("earlier commands on the key took too long; nothing was changed")
                    );
                }
                Locks { caller: &caller, sessions, client, deadline: Instant::now() + TIMEOUT }.run(command).await
            });
            served.await.unwrap_or_else(|problem| refusal(&problem))
        };
        self.in_flight.push_back(run.boxed());
    }

    async fn hello(&mut self, arguments: &[&[u8]]) -> Result<Reply, Reply> {
        let (resp3, mut options) = match arguments {
            [] => (self.resp3, arguments),
            [version @ (b"2" | b"3"), options @ ..] => (*version == b"3", options),
            _ => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
        };
        let (mut token, mut name) = (None, self.client.name.clone());
        while let [option, rest @ ..] = options {
            match (lowercase(option).as_str(), rest) {
                ("auth", [_, given, rest @ ..]) => (token, options) = (Some(given), rest),
                ("setname", [given, rest @ ..]) => (name, options) = (label(given)?, rest),
                _ => return Err(Reply::error("syntax error: HELLO takes AUTH user token and SETNAME name")),
            }
        }
        match token {
            Some(token) => drop(self.authenticate(token).await?),
            None if self.slot.is_none() => return Err(needs_token()),
            // Earlier commands are answered in the earlier version of the protocol.
            None => self.finish_commands().await,
        }
        (self.resp3, self.client.name) = (resp3, name);
        Ok(Reply::Map(vec![
            ("server", Reply::text("wardlock")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(2 + i64::from(self.resp3))),
            ("id", Reply::Integer(self.client.id)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    /// Uses the token for later commands, if the nodes accept it. They check it again with each command.
    async fn authenticate(&mut self, token: &[u8]) -> Result<Reply, Reply> {
        self.finish_commands().await;
        let wrong = |why: &str| Reply::Error(format!("WRONGPASS {why}"));
        if token.len() > BEARER_BYTES {
            return Err(wrong("the token is too long"));
        }
        let bearer = Some(Secret::new(String::from_utf8_lossy(token).trim()));
        let credential = Credential { bearer, ..self.credential.clone() };
        let api = &self.server.api;
        match api.identify(credential.clone()).await {
            // Clients that tolerate a server without a password look for these words.
            Ok(_) if !api.backend().has_policy() => Err(Reply::error(
                "AUTH <password> called without any password configured for the default user. This cluster has no \
                 access control, so connect without a password",
            )),
            // Clients with tokens go on working while an operator has switched access control off.
            Ok(caller) if caller.identity.is_some() || caller.mode == AccessMode::Off => {
                self.credential = credential;
                Ok(Reply::OK)
            }
            Ok(_) => Err(wrong("the token is not accepted")),
            Err(problem) if problem.status() == StatusCode::UNAUTHORIZED => Err(wrong(problem.detail())),
            Err(problem) => Err(refusal(&problem)),
        }
    }

    async fn finish_commands(&mut self) {
        while let Some(reply) = self.in_flight.next().await {
            reply.encode(self.resp3, &mut self.output);
        }
    }

    fn reply(&mut self, reply: Reply) {
        match self.in_flight.is_empty() {
            true => reply.encode(self.resp3, &mut self.output),
            false => self.in_flight.push_back(ready(reply).boxed()),
        }
    }

    fn close_with(&mut self, reply: Reply) {
        self.reply(reply);
        self.is_closing = true;
    }
}

impl Answer for Reply {}

impl ClientInfo {
    fn run(&mut self, subcommand: &str, arguments: &[&[u8]]) -> Result<Reply, Reply> {
        let ClientInfo { id, address, name, library_name, library_version } = self;
        match (subcommand, arguments) {
            ("id", []) => return Ok(Reply::Integer(*id)),
            ("info", []) => {
                let library = format!("lib-name={library_name} lib-ver={library_version}");
                return Ok(Reply::text(format!("id={id} addr={address} name={name} db=0 {library}\n")));
            }
            ("getname", []) => return Ok(if name.is_empty() { Reply::Null } else { Reply::text(&*name) }),
            ("setname", [text]) => *name = label(text)?,
            ("setinfo", [key, text]) if lowercase(key) == "lib-name" => *library_name = label(text)?,
            ("setinfo", [key, text]) if lowercase(key) == "lib-ver" => *library_version = label(text)?,
            _ => return Err(unsupported(&format!("unknown subcommand '{subcommand}', or wrong arguments"))),
        }
        Ok(Reply::OK)
    }
}

fn needs_token() -> Reply {
    Reply::Error("NOAUTH Authentication required. Send a Wardlock token as the password.".into())
}

/// The error for a refusal of the API. Some clients retry after `TRYAGAIN`, so it is used only if nothing was changed.
fn refusal(problem: &Problem) -> Reply {
    let code = match problem.status() {
        StatusCode::UNAUTHORIZED => "NOAUTH",
        StatusCode::FORBIDDEN => "NOPERM",
        _ if problem.retry_after().is_some() => "TRYAGAIN",
        _ => "ERR",
    };
    Reply::Error(format!("{code} {}", problem.detail()))
}
