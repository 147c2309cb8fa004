//! A gateway asks the clients of old sockets to move, and drains a socket without losing a call or an event.

use super::*;

const MAX_AGE: Duration = Duration::from_secs(10);

async fn open_with_max_age(fake: &Fake, features: &str) -> Socket {
    let gateway = fake.gateway();
    gateway.api().turnover().set_max_age(MAX_AGE);
    let mut request = URL.into_client_request().unwrap();
    request.headers_mut().insert("user-agent", "wardlock-go".parse().unwrap());
    request.headers_mut().insert("wardlock-features", features.parse().unwrap());
    Socket(client_async(request, connect(gateway).0).await.unwrap().0)
}

#[tokio::test(start_paused = true)]
async fn an_old_socket_stays_open_and_its_client_is_asked_to_move_if_it_wants_that() {
    let fake = Fake::new();
    let mut socket = open_with_max_age(&fake, "later, Move").await;
    for _ in 0..3 {
        let began = Instant::now();
        assert_eq!(socket.answers().await, [json!({"id": null, "move": true})]);
        assert!((MAX_AGE / 10..=MAX_AGE).contains(&began.elapsed()), "{:?}", began.elapsed());
    }
    let mut socket = open_with_max_age(&fake, "later").await;
    assert!(tokio::time::timeout(3 * MAX_AGE, socket.answers()).await.is_err());
    assert_eq!(socket.call(livez(1)).await["status"], 200);
}

#[tokio::test(start_paused = true)]
async fn a_drained_socket_closes_as_soon_as_its_client_can_send_all_calls_again() {
    let (mut numbered, mut keyed, mut lookalike) = (wait(1), wait(2), wait(3));
    (numbered["body"]["seq"], keyed["key"]) = (json!(1), json!("k"));
    lookalike["body"]["metadata"] = json!({"seq": "1"});
    let mut socket = open(&Fake::new()).await;
    socket.send(json!([numbered, keyed, lookalike, {"id": 4, "drain": true}])).await;
    assert!(tokio::time::timeout(MAX_AGE, socket.close_code()).await.is_err());
    assert_eq!(socket.call(livez(5)).await["status"], 200);
    let began = Instant::now();
    socket.send(json!([{"id": 3, "abandon": true}])).await;
    assert_eq!((socket.close_code().await, began.elapsed()), (1001, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_drained_socket_ends_each_watch_and_poll_with_a_last_page() {
    let fake = Fake::new();
    let (mut socket, _events) = (open(&fake).await, [opens(&fake), opens(&fake)]);
    let watch = |id: u64, query: &str| json!({"id": id, "method": "GET", "path": format!("/watch?lock=a{query}")});
    socket.send(json!([watch(1, "&wait=60")])).await;
    assert_eq!(socket.call(watch(2, "")).await["more"], true);
    let (began, mut last) = (Instant::now(), Vec::new());
    socket.send(json!([{"id": 3, "drain": true}])).await;
    while last.len() < 2 {
        last.extend(socket.answers().await);
    }
    assert!(last.iter().all(|page| page.get("more").is_none() && page["body"]["next"] == TOKEN), "{last:?}");
    assert_eq!((socket.close_code().await, began.elapsed()), (1001, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn an_http_connection_ends_when_the_gateway_is_about_to_stop_but_not_for_its_age() {
    let gateway = Fake::new().gateway();
    gateway.api().turnover().set_max_age(MAX_AGE);
    let mut stream = connect(gateway.clone()).0;
    for is_leaving in [false, false, true] {
        if is_leaving {
            gateway.api().turnover().announce_stop();
        }
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        let mut response = vec![0; 4_096];
        let length = stream.read(&mut response).await.unwrap();
        let response = String::from_utf8_lossy(&response[..length]);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(response.contains("connection: close"), is_leaving, "{response}");
        sleep(MAX_AGE).await;
    }
}
