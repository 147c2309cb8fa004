//! `wardlock service register`: keeps an instance registered while this process or its command runs.
//!
//! Unlike a lock, a registration can be resumed. If a long outage ends the session, a new session registers the
//! instance again, and the command keeps running.

use std::{ffi::OsString, process::ExitCode, time::Duration};

use clap::{Args, ValueEnum};
use serde_json::json;
use wardlock_client::{Client, RegisterError, Registration};
use wardlock_machine::{Health, InstanceSpec, Metadata, Name, limits};

use crate::{
    cli::{
        args,
        connect::{self, Server},
        hold,
        supervise::{
            child::Running,
            protocol::{Request, Start},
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

/// The pause before the instance is registered again.
const AGAIN: Duration = Duration::from_secs(1);

/// Register an instance, and keep it registered until SIGINT or SIGTERM or while a command runs.
#[derive(Args, Debug)]
#[command(after_help = "\
With a command, the instance is removed when the command exits. The command's environment has WARDLOCK_SERVICE and \
WARDLOCK_INSTANCE. Signals are forwarded to it, and it is stopped if wardlock dies, as with `wardlock lock run`; the \
instance then expires within --ttl plus one second. If two processes register the same id, the last one wins.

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

    /// Health of the instance.
    #[arg(long, value_enum, default_value_t)]
    health: HealthArg,

    /// Session TTL: the instance expires this long after this process dies.
    #[arg(long, value_name = "DURATION", default_value = "10", value_parser = args::ttl, allow_negative_numbers = true)]
    ttl: Duration,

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
    match InstanceSpec::is_address(text) {
        true => Ok(text.to_owned()),
        false => Err("expected a host name or an IP address; use --port for the port".to_owned()),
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
        Ok(Instance { service: args.name.clone(), id, spec, health: args.health.into(), ttl: args.ttl })
    }

    async fn register(&self, client: &Client) -> Result<Registration, Failure> {
        let session = hold::open(client, &self.service, self.ttl, None).await?;
        let spec = &self.spec;
        let new = session.register(self.service.as_str(), self.id.as_str());
        let new = new.address(spec.address.as_str()).port(spec.port).weight(spec.weight).health(self.health);
        let new = spec.tags.iter().fold(new, |new, tag| new.tag(tag.as_str()));
        let new = spec.metadata.iter().fold(new, |new, (key, value)| new.metadata(key.as_str(), value.as_str()));
        new.open().await.map_err(Failure::error)
    }

    /// Registers the instance, retrying until it succeeds.
    async fn register_again(&self, client: &Client) -> Registration {
        loop {
            match self.register(client).await {
                Ok(registration) => return registration,
                Err(failure) => output::complain(&format!("wardlock: not registered: {}; retrying\n", failure.message)),
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Keeps the instance registered. Completes only if the cluster refuses the credential and no command runs: a command
    /// goes on serving the clients that know it, and is registered again if the identity is restored.
    async fn keep(&self, client: &Client, registration: &mut Registration, has_command: bool) -> Failure {
        loop {
            registration.session().cancelled().cancelled().await;
            let refusal = registration.session().refusal();
            if let Some(refusal) = refusal.filter(|_| !has_command) {
                return Failure::new(Code::Lost, format!("the registration was lost: {refusal}"));
            }
            output::complain("wardlock: the session was lost; registering the instance again\n");
            *registration = self.register_again(client).await;
        }
    }

    fn announce(&self, output: Format, registration: &Registration) -> impl Future<Output = Failure> + use<> {
        let (service, id, session) = (self.service.as_str(), self.id.as_str(), registration.session().id().to_string());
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
    let code = match args.command.is_empty() {
        true => tokio::select! {
            failure = instance.announce(server.output, &registration) => Err(failure),
            failure = instance.keep(&client, &mut registration, false) => Err(failure),
            _ = signals.next() => Ok(0),
        },
        false => {
            let environment =
                [("WARDLOCK_SERVICE", instance.service.to_string()), ("WARDLOCK_INSTANCE", instance.id.to_string())];
            // The command outlives an outage, so it has no deadline.
            let start = Start { command: args.command, ttl: instance.ttl, valid_until: Duration::MAX };
            match Running::start(&start, &environment, "registration").await {
                Ok(child) => Ok(supervise(child, &instance, &client, &mut registration, &mut signals).await),
                Err(failure) => Err(failure),
            }
        }
    };
    deregister(registration, &mut signals).await;
    code.map(ExitCode::from)
}

/// Keeps the instance registered until the child has ended, and returns the exit status.
async fn supervise(
    mut child: Running,
    instance: &Instance,
    client: &Client,
    registration: &mut Registration,
    signals: &mut Signals,
) -> u8 {
    let keeping = instance.keep(client, registration, true);
    tokio::pin!(keeping);
    loop {
        tokio::select! {
            report = child.report() => if let Some(exit) = child.handle(report).await { return exit.code },
            signal = signals.next() => child.request(Request::Signal(signal.as_raw())).await,
            _ = &mut keeping => {}
        }
    }
}

/// Removes the instance and closes its session, until both are done or a signal comes. In the latter case the TTL
/// ends them.
async fn deregister(registration: Registration, signals: &mut Signals) {
    let session = registration.session().clone();
    let leaving = async {
        match registration.deregister().await {
            Ok(()) | Err(RegisterError::SessionLost | RegisterError::Taken) => {}
            Err(_) if session.refusal().is_some() => {}
            Err(error) => output::complain(&format!(
                "wardlock: could not remove the instance, so it expires with its session: {error}\n"
            )),
        }
        let _ = session.close().await;
    };
    tokio::select! {
        () = leaving => {}
        _ = signals.next() => {}
    }
}
