//! The steps that begin with `proxy`.

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{
    api,
    proxy::network::{Action, Direction, Fault, Network},
};

/// Runs the words after `proxy CLIENT`, and returns the result.
pub(super) fn execute(network: &mut Network, words: &[&str], fields: &Value) -> Result<Value> {
    match *words {
        ["stats"] => return Ok(network.stats()),
        ["pass"] => network.pass(),
        ["unroute"] => network.is_unrouted = true,
        ["silence"] => network.silence(),
        ["disconnect"] => network.disconnect(),
        ["dismiss"] => network.dismiss(),
        ["move"] => network.ask_to_move(),
        ["repeat", kind] => network.repeat(kind)?,
        ["cut"] => {
            for direction in [Direction::Requests, Direction::Responses] {
                network.inject(Fault { direction, kind: None, action: Action::Hold });
            }
        }
        [action, direction] => network.inject(fault(action, direction, None, fields)?),
        [action, direction, kind] => network.inject(fault(action, direction, Some(kind), fields)?),
        _ => bail!("the proxy has no such step"),
    }
    Ok(Value::Null)
}

fn fault(action: &str, direction: &str, kind: Option<&str>, fields: &Value) -> Result<Fault> {
    let number = |name| fields[name].as_u64().with_context(|| format!("the step needs {name}"));
    let action = match action {
        "hold" => Action::Hold,
        "delay" => Action::Delay(std::time::Duration::from_millis(number("byMs")?)),
        "fail" => Action::Fail { status: number("status")?, code: api::text(&fields["code"]) },
        _ => bail!("{action:?} is none of hold, delay and fail"),
    };
    let direction = match direction {
        "requests" => Direction::Requests,
        "responses" => Direction::Responses,
        _ => bail!("{direction:?} is neither requests nor responses"),
    };
    Ok(Fault { direction, kind: kind.map(str::to_owned), action })
}
