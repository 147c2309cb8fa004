//! The changes that an operator plans, and the faults that nobody does.

use std::{fmt, time::Duration};

use anyhow::Result;
use futures_util::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::{
    servers::{NODES, ROUTERS, Server, Servers},
    workload::TTL,
};

const NODE_OUTAGE: Duration = Duration::from_secs(5);
const NAT_OUTAGE: Duration = Duration::from_secs(2);
const MAJORITY_OUTAGE: Duration = TTL.saturating_add(Duration::from_secs(5));

#[derive(Clone, Copy)]
pub(super) enum Step {
    /// Changes nothing. The gateways still move the sockets that reach their maximum age.
    Rest(Duration),
    RestartNode(u8),
    RestartRouter(u8),
    AddRouter,
    /// Changes nothing until no page is pending.
    AwaitAlerts,
    KillNode,
    BreakNat,
    LoseMajority,
}

/// Returns the steps in their order.
pub(super) fn all() -> Vec<Step> {
    let mut steps = vec![Step::Rest(Duration::from_secs(5))];
    steps.extend((1..=NODES).map(Step::RestartNode));
    steps.extend((1..=ROUTERS).map(Step::RestartRouter));
    steps.extend([Step::AddRouter, Step::AwaitAlerts, Step::KillNode, Step::BreakNat, Step::LoseMajority]);
    steps
}

impl Step {
    /// Returns whether the step must cost the clients nothing.
    pub(super) fn is_planned(self) -> bool {
        !matches!(self, Step::KillNode | Step::BreakNat | Step::LoseMajority)
    }

    /// Makes the change, or causes the fault and ends it.
    pub(super) async fn take(self, servers: &mut Servers) -> Result<()> {
        match self {
            Step::Rest(duration) => sleep(duration).await,
            Step::RestartNode(number) => {
                servers.wait_until_spare(number).await?;
                servers.nodes[usize::from(number) - 1].restart().await?;
            }
            Step::RestartRouter(number) => servers.routers[usize::from(number) - 1].restart().await?,
            Step::AddRouter => servers.add_router().await?,
            Step::AwaitAlerts => servers.prometheus.wait_until_settled().await?,
            Step::KillNode => {
                servers.nodes[0].kill().await;
                sleep(NODE_OUTAGE).await;
                servers.nodes[0].start().await?;
            }
            Step::BreakNat => servers.network.break_nat(NAT_OUTAGE).await?,
            Step::LoseMajority => {
                let majority = &mut servers.nodes[1..];
                join_all(majority.iter_mut().map(Server::kill)).await;
                sleep(MAJORITY_OUTAGE).await;
                try_join_all(majority.iter_mut().map(Server::start)).await?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Rest(duration) => write!(f, "change nothing for {} s", duration.as_secs()),
            Step::RestartNode(number) => write!(f, "restart node {number}"),
            Step::RestartRouter(number) => write!(f, "restart router {number}"),
            Step::AddRouter => write!(f, "add a router"),
            Step::AwaitAlerts => write!(f, "wait for the alerts"),
            Step::KillNode => write!(f, "kill node 1 for {} s", NODE_OUTAGE.as_secs()),
            Step::BreakNat => write!(f, "break the NAT for {} s", NAT_OUTAGE.as_secs()),
            Step::LoseMajority => write!(f, "lose the majority for {} s", MAJORITY_OUTAGE.as_secs()),
        }
    }
}
