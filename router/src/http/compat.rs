//! The names that version 0.1.0 exported from `http`, on top of [`api`](crate::api). The gateway uses none of them.

#![allow(missing_docs, deprecated, reason = "hidden from the documentation")]

pub mod input;

pub mod problem {
    use std::time::Duration;

    use http::StatusCode;

    pub use crate::api::Problem;

    #[doc(hidden)]
    impl Problem {
        #[deprecated(note = "use `Code::because`")]
        pub fn invalid(code: &'static str, detail: impl Into<String>) -> Problem {
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, code, "The request is not valid", detail)
        }

        #[deprecated(note = "use `Code::because`")]
        pub fn conflict(code: &'static str, title: &'static str, detail: impl Into<String>) -> Problem {
            Problem::new(StatusCode::CONFLICT, code, title, detail)
        }

        #[deprecated(note = "use `Code::because`")]
        pub fn missing(code: &'static str, title: &'static str, detail: impl Into<String>) -> Problem {
            Problem::new(StatusCode::NOT_FOUND, code, title, detail)
        }

        #[deprecated(note = "use `Code::because`")]
        pub fn gone(code: &'static str, title: &'static str, detail: impl Into<String>) -> Problem {
            Problem::new(StatusCode::GONE, code, title, detail)
        }

        #[deprecated(note = "use `Code::because`")]
        pub fn unavailable(
            code: &'static str,
            title: &'static str,
            detail: impl Into<String>,
            after: Duration,
        ) -> Problem {
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, code, title, detail).retry_in(after)
        }
    }
}

pub mod path {
    use http::Method;
    use wardlock_placement::{GroupId, NodeId};
    use wardlock_protocol::{Name, SessionId};

    use crate::api;
    pub use crate::api::path::{BadName, PREFIX, Unroutable, decode, pairs};

    macro_rules! released {
        ($($route:ident $(($($name:ident: $of:ty),+))?,)+) => {
            /// The calls of version 0.1.0. Programs may match on all of them, so later calls are only in
            /// [`api::Route`].
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum Route {$($route $(($($of),+))?,)+}

            impl Route {
                pub fn op(&self) -> &'static str {
                    match self.clone() {$(Route::$route $(($($name),+))? => api::Route::$route $(($($name),+))?.op(),)+}
                }
            }

            pub fn route(method: &Method, path: &str) -> Result<Route, Unroutable> {
                match api::path::route(method, path)? {
                    $(api::Route::$route $(($($name),+))? => Ok(Route::$route $(($($name),+))?),)+
                    _ => Err(Unroutable::NotFound),
                }
            }
        };
    }

    released! {
        Acquire(n: Name), Release(n: Name), Renew(n: Name), Break(n: Name), Lock(n: Name), Locks, Deadlocks, Hottest,
        OpenSession, Sessions, Session(s: SessionId), CloseSession(s: SessionId), KeepAlive(s: SessionId),
        Elect(n: Name), Leader(n: Name), Resign(n: Name), Proclaim(n: Name), Observe(n: Name), Watch,
        Configs, Config(n: Name), PutConfig(n: Name), DeleteConfig(n: Name), RollbackConfig(n: Name),
        Services, Service(n: Name), Instance(n: Name, id: Name), PutInstance(n: Name, id: Name),
        DeleteInstance(n: Name, id: Name), Heartbeat(n: Name, id: Name),
        AddWebhook, Webhooks, Webhook(n: Name), DropWebhook(n: Name), DeadLetters(n: Name), ForgetDead(n: Name),
        Redrive(n: Name), FenceCheck, FenceAuth, Batch, Txn,
        Cluster, Shards, Nodes, Transfer(g: GroupId), Moves, MoveReplica(g: GroupId), Drain(n: NodeId),
        Activate(n: NodeId), RemoveNode(n: NodeId), SetReplicas, Convert(n: Name), Tree,
        Livez, Readyz, Metrics, OpenApi, AcquireSet, ReleaseSet,
    }
}
