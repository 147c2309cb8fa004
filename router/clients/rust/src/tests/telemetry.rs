//! Tests of the spans of waits and holds.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::Instrument;
use tracing_subscriber::fmt::format::FmtSpan;

use super::fake::{Fake, healthy, map};

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn waits_and_holds_are_children_of_the_callers_span() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_span_events(FmtSpan::CLOSE).with_ansi(false).without_time();
    let _default = tracing::subscriber::set_default(subscriber.with_writer(move || writer.clone()).finish());
    // With a single subscriber, the first thread to reach a span decides for all, and other tests have no subscriber.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let fake = Fake::new(map(1, 1), |_, _, op| healthy(op));
    let session = fake.client().await.session("worker").open().await.unwrap();
    let work = async {
        session.lock("kept").acquire().await.unwrap().release().await.unwrap();
        let expiring = session.lock("expiring").lease(Duration::from_secs(1)).acquire().await.unwrap();
        expiring.lost().await;
    };
    work.instrument(tracing::info_span!("job")).await;
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let spans =
        Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once("job:wardlock.")?.1.split_once('}')?.0)));
    let expected = [
        r#"wait{lock="kept" acquired=true"#,
        r#"hold{lock="kept" token=1 lost=false"#,
        r#"wait{lock="expiring" acquired=true"#,
        r#"hold{lock="expiring" token=1 lost=true"#,
    ];
    assert_eq!(spans, expected, "{text}");
}
