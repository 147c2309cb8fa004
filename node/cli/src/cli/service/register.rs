//! `wardlock service register`: keeps an instance registered while this process or its command runs.
//!
//! Unlike a lock, a registration can be resumed. If a long outage ends the session, the client registers the instance
//! again, and the command keeps running. The instance is healthy only while it [can serve](super::readiness), and it is
//! removed before this process forwards a stop signal, so that no client is sent to a server that is shutting down.

use std::{ffi::OsString, future::pending, pin::pin, process::ExitCode, time::Duration};

use clap::{Args, ValueEnum};
use futures_util::future::maybe_done;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{sleep, timeout};
use wardlock_client::{Client, LastingRegistration, RegisterError, internal::open_registration};
use wardlock_protocol::{AddressError, Health, InstanceHost, InstanceSpec, Metadata, Name, limits};

use super::readiness::Readiness;
use crate::{
    cli::{
        args,
        connect::{self, Server},
        supervise::{
            child::Running,
            protocol::{Report, Request, Start},
        },
        view,
    },
    common::{
        failure::{Code, Failure},
        output::{self, Format},
        reader,
        signals::Signals,
    },
};

/// The pause before a refused instance is registered again.
const AGAIN: Duration = Duration::from_secs(1);
/// The signals that tell a server to stop. Many servers go on after HUP, and a JVM also after QUIT.
const STOPPING: [Signal; 2] = [Signal::INT, Signal::TERM];
/// The maximum time for which such a signal waits for the removal of the instance.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Register an instance, and keep it registered until SIGINT or SIGTERM or while a command runs.
#[derive(Args, Debug)]
#[command(after_help = "\
If --address belongs to this machine, the instance is critical until its port is open (TCP or UDP), and again whenever \
the port closes. It is also critical while the command is suspended. Both checks need Linux.

The command's environment has WARDLOCK_SERVICE and WARDLOCK_INSTANCE. Signals are forwarded to it. The instance is \
removed before the command gets SIGINT or SIGTERM, and when the command exits. If wardlock dies, the command is \
stopped, as with `wardlock lock run`, and the instance expires within --ttl plus one second.

After an outage, the instance is registered again. If two processes register the same id, the later one wins, and the \
earlier one takes the id back when it is free.

Exit status: that of the command (128 + N if signal N killed it), 126 command not executable, 127 command not found. \
Without a command: 0 after a signal, 76 if the cluster rejects the credential.

Examples:
  wardlock service register web --address 10.0.0.7 --port 8080 --tag eu -- ./server --listen :8080
  wardlock service register payments --id db-1 --address db-1.internal --port 5432 \\
    --weight 3 --meta zone=a")]
pub(super) struct Register {
    /// Service name.
    #[arg(value_parser = args::name)]
    name: Name,

    /// Instance id. [default: host:pid]
    #[arg(long, value_name = "ID", value_parser = id)]
    id: Option<Name>,

    /// Host name or IP address of the instance.
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    address: String,

    /// Port of the instance.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,

    /// Tag that clients can filter by. May be repeated.
    #[arg(long = "tag", value_name = "TAG", value_parser = tag)]
    tags: Vec<String>,

    /// Load balancing weight. Instances with weight 0 are used only when no other is left.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    weight: u16,

    /// Metadata for clients. May be repeated.
    #[arg(long = "meta", value_name = "KEY=VALUE", value_parser = pair)]
    metadata: Vec<(String, String)>,

    /// Health of the instance while it can serve.
    #[arg(long, value_enum, default_value_t)]
    health: HealthArg,

    /// Session TTL: the instance expires this long after this process dies.
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = args::ttl, allow_negative_numbers = true)]
    ttl: Duration,

    /// How long to wait for the port to open. After that the instance counts as ready without it. Give 0 for a port that
    /// the kernel forwards to a container. [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = args::seconds, allow_negative_numbers = true)]
    listen_timeout: Option<Duration>,

    /// Command to run, with its arguments. No shell is involved.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum HealthArg {
    #[default]
    Passing,
    Warning,
    Critical,
}

impl From<HealthArg> for Health {
    fn from(health: HealthArg) -> Health {
        match health {
            HealthArg::Passing => Health::Passing,
            HealthArg::Warning => Health::Warning,
            HealthArg::Critical => Health::Critical,
        }
    }
}

fn id(text: &str) -> Result<Name, String> {
    match text.len() <= limits::LABEL_BYTES {
        true => args::name(text),
        false => Err(format!("must be at most {} bytes long", limits::LABEL_BYTES)),
    }
}

fn address(text: &str) -> Result<String, String> {
    match InstanceHost::parse(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(AddressError::Syntax) => Err("expected a host name or an IP address; use --port for the port".to_owned()),
        Err(other) => Err(other.to_string()),
    }
}

fn tag(text: &str) -> Result<String, String> {
    match (1..=limits::LABEL_BYTES).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(format!("must be 1 to {} bytes long", limits::LABEL_BYTES)),
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The instance to register.
struct Instance {
    service: Name,
    id: Name,
    spec: InstanceSpec,
    health: Health,
    ttl: Duration,
    readiness: Readiness,
}

impl Instance {
    fn of(args: &Register) -> Result<Instance, Failure> {
        let id = match &args.id {
            Some(id) => id.clone(),
            None => Name::new(&connect::client_id()).map_err(Failure::error)?,
        };
        let mut tags = args.tags.clone();
        tags.sort_unstable();
        tags.dedup();
        if tags.len() > limits::TAGS {
            return Err(Failure::usage(format!("--tag may be repeated at most {} times", limits::TAGS)));
        }
        let metadata: Metadata = args.metadata.iter().cloned().collect();
        let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        if metadata.len() > limits::METADATA_ENTRIES || bytes > limits::METADATA_BYTES {
            let (entries, bytes) = (limits::METADATA_ENTRIES, limits::METADATA_BYTES);
            return Err(Failure::usage(format!("--meta may have at most {entries} entries and {bytes} bytes")));
        }
        let spec = InstanceSpec { address: args.address.clone(), port: args.port, tags, weight: args.weight, metadata };
        let readiness = Readiness::new(&spec.address, spec.port, args.listen_timeout.unwrap_or(Duration::MAX));
        Ok(Instance { service: args.name.clone(), id, spec, health: args.health.into(), ttl: args.ttl, readiness })
    }

    fn current_health(&self) -> Health {
        if self.readiness.check() { self.health } else { Health::Critical }
    }

    async fn register(&self, client: &Client) -> Result<LastingRegistration, Failure> {
        let client = client.with_client_id(connect::client_id()).with_session_ttl(self.ttl);
        let spec = &self.spec;
        let new = client.register(self.service.as_str(), self.id.as_str());
        let new = new.address(spec.address.as_str()).port(spec.port).weight(spec.weight).health(self.current_health());
        let new = spec.tags.iter().fold(new, |new, tag| new.tag(tag.as_str()));
        let new = spec.metadata.iter().fold(new, |new, (key, value)| new.metadata(key.as_str(), value.as_str()));
        let warn = |message| output::complain(&format!("wardlock: {message}\n"));
        open_registration(new, connect::metadata(None)?, warn).await.map_err(Failure::error)
    }

    /// Registers the instance, retrying until it succeeds.
    async fn register_again(&self, client: &Client) -> LastingRegistration {
        loop {
            sleep(AGAIN).await;
            match self.register(client).await {
                Ok(registration) => return registration,
                Err(failure) => output::complain(&format!("wardlock: not registered: {}; retrying\n", failure.message)),
            }
        }
    }

    /// Keeps the instance's health up to date. Completes only if the cluster refuses the credential and no command runs: a
    /// command goes on serving the clients that know it, and is registered again if the identity is restored.
    async fn keep(&self, client: &Client, registration: &mut LastingRegistration, has_command: bool) -> Failure {
        loop {
            match timeout(self.readiness.interval(), registration.ended()).await {
                Err(_) => registration.set_health(self.current_health()),
                // An operator has taken the instance out of service.
                Ok(RegisterError::Taken) => return pending().await,
                Ok(_) if has_command => *registration = self.register_again(client).await,
                Ok(refusal) => return Failure::new(Code::Lost, format!("the registration was lost: {refusal}")),
            }
        }
    }

    fn announce(&self, output: Format, registration: &LastingRegistration) -> impl Future<Output = Failure> + use<> {
        let (service, id, session) = (self.service.as_str(), self.id.as_str(), registration.session_id().to_string());
        let document = json!({ "success": true, "service": service, "instanceId": id, "sessionId": session });
        let at = view::endpoint(&self.spec.address, self.spec.port);
        let text = format!("registered {} of {} at {at}", output::printable(id), output::printable(service));
        reader::announce(move || output::show_line(output, || document, || text))
    }
}

/// Runs the command.
pub(super) async fn run(args: Register, server: &Server) -> Result<ExitCode, Failure> {
    let instance = Instance::of(&args)?;
    let mut signals = Signals::to_forward()?;
    let opening = async {
        let client = server.connect().await?;
        let registration = instance.register(&client).await?;
        Ok((client, registration))
    };
    let (client, mut registration) = signals.interrupt(opening).await?;
    if args.command.is_empty() {
        let code = tokio::select! {
            failure = instance.announce(server.output, &registration) => Err(failure),
            failure = instance.keep(&client, &mut registration, false) => Err(failure),
            _ = signals.next() => Ok(ExitCode::SUCCESS),
        };
        until_signal(deregister(registration), &mut signals).await;
        return code;
    }
    let environment =
        [("WARDLOCK_SERVICE", instance.service.to_string()), ("WARDLOCK_INSTANCE", instance.id.to_string())];
    // The command outlives an outage, so it has no deadline.
    let start = Start { command: args.command, ttl: instance.ttl, valid_until: Duration::MAX };
    match Running::start(&start, &environment, "registration").await {
        Ok(mut child) => {
            let keeping = instance.keep(&client, &mut registration, true);
            let end = supervise(&mut child, keeping, &instance.readiness, &mut signals).await;
            Ok(shut_down(child, end, registration, &mut signals).await.into())
        }
        Err(failure) => {
            until_signal(deregister(registration), &mut signals).await;
            Err(failure)
        }
    }
}

/// The reason to remove the instance of a command.
enum End {
    /// It has ended with this exit status, and so has all that it started.
    Exited(u8),
    /// It has exited, and the processes that it has left are being stopped.
    LeftProcesses,
    /// It is to get this signal.
    Stopping(Signal),
}

/// Runs `keeping` for as long as the child serves.
async fn supervise(
    child: &mut Running,
    keeping: impl Future<Output = Failure>,
    readiness: &Readiness,
    signals: &mut Signals,
) -> End {
    let mut keeping = pin!(keeping);
    loop {
        tokio::select! {
            report = child.report() => match (report, child.handle(report).await) {
                (_, Some(exit)) => return End::Exited(exit.code),
                (Some(Report::LeftBehind), _) => return End::LeftProcesses,
                (Some(Report::WantsTerminal(pid)), _) => readiness.follow_command(pid),
                _ => {}
            },
            signal = signals.next() => {
                if STOPPING.contains(&signal) {
                    return End::Stopping(signal);
                }
                child.request(Request::Signal(signal.as_raw())).await;
            }
            _ = &mut keeping => {}
        }
    }
}

/// Removes the instance, lets the child end, and returns its exit status.
async fn shut_down(mut child: Running, end: End, registration: LastingRegistration, signals: &mut Signals) -> u8 {
    let mut removal = pin!(maybe_done(deregister(registration)));
    let code = match end {
        End::Exited(code) => code,
        End::LeftProcesses => wait_for_exit(&mut child, &mut removal, signals).await,
        End::Stopping(signal) => {
            // An outage must not keep the command from stopping. Signals that come meanwhile wait their turn.
            let _ = timeout(REMOVAL_TIMEOUT, &mut removal).await;
            child.request(Request::Signal(signal.as_raw())).await;
            wait_for_exit(&mut child, &mut removal, signals).await
        }
    };
    drop(child);
    until_signal(removal, signals).await;
    code
}

/// Forwards signals and runs `removal` until the child has ended. Returns its exit status.
async fn wait_for_exit(child: &mut Running, removal: impl Future<Output = ()>, signals: &mut Signals) -> u8 {
    let (mut removal, mut is_removed) = (pin!(removal), false);
    loop {
        tokio::select! {
            report = child.report() => if let Some(exit) = child.handle(report).await { return exit.code },
            signal = signals.next() => child.request(Request::Signal(signal.as_raw())).await,
            () = &mut removal, if !is_removed => is_removed = true,
        }
    }
}

async fn deregister(registration: LastingRegistration) {
    if let Err(error) = registration.deregister().await {
        output::complain(&format!(
            "wardlock: could not remove the instance, so it expires with its session: {error}\n"
        ));
    }
}

/// Waits for the removal of the instance, unless a signal comes. In that case the TTL removes it.
async fn until_signal(removal: impl Future<Output = ()>, signals: &mut Signals) {
    tokio::select! {
        () = removal => {}
        _ = signals.next() => {}
    }
}
