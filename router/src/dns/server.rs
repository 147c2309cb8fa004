//! The DNS server: queries over UDP and TCP on the same port.
//!
//! Resolvers keep their connections open between queries. When all connections are taken, the one that has been idle for
//! longest makes room for the next, as RFC 7766 suggests in section 6.2.3.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::{sleep, timeout},
};
use wardlock_process::open_files;

use super::{
    Directory,
    answer::{Over, answer_client},
    udp,
    zone::Zone,
};
use crate::connections::{Connections, OpenSocket};

/// The most bytes of a query.
const QUESTION_BYTES: usize = 4_096;
/// The most concurrent queries over UDP. Further ones wait in the socket's buffer, and are lost if that is full.
const UDP_AT_ONCE: usize = 512;
/// How long a connection may be idle, or take for one message.
const IDLE: Duration = Duration::from_secs(10);
/// The time for sending the first query, or for reading an answer, before a connection has to make room for another.
const GRACE: Duration = Duration::from_secs(1);
/// The pause after an error of a socket.
const PAUSE: Duration = Duration::from_millis(20);
/// The number of ports that are tried if any will do, because a port that is free for TCP may be in use for UDP.
const TRIES: usize = 8;

/// The bound UDP and TCP sockets.
#[derive(Debug)]
pub struct Listener {
    udp: udp::Socket,
    tcp: TcpListener,
    max_connections: usize,
}

impl Listener {
    /// Binds to an address. With port 0 it chooses a free port.
    pub async fn bind(at: SocketAddr) -> io::Result<Listener> {
        let mut tries = 0;
        loop {
            let tcp = TcpListener::from_std(wardlock_link::bind_tcp(at)?)?;
            match udp::Socket::bind(tcp.local_addr()?) {
                Ok(udp) => return Ok(Listener { udp, tcp, max_connections: open_files::DNS.get() }),
                Err(error) if at.port() != 0 || tries >= TRIES || error.kind() != ErrorKind::AddrInUse => {
                    return Err(error);
                }
                Err(_) => tries += 1,
            }
        }
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

/// Answers queries until it is dropped.
pub async fn serve<D: Directory>(listener: Listener, zone: Zone, directory: D) {
    super::answer::start_metrics();
    tokio::join!(datagrams(&listener.udp, &zone, &directory), connections(&listener, &zone, &directory));
}

async fn datagrams<D: Directory>(socket: &udp::Socket, zone: &Zone, directory: &D) {
    let mut buffer = vec![0; QUESTION_BYTES];
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = running.next(), if !running.is_empty() => {}
            received = socket.receive(&mut buffer), if running.len() < UDP_AT_ONCE => match received {
                Ok((length, route)) => {
                    let bytes = buffer[..length].to_vec();
                    running.push(async move {
                        if let Some(reply) = answer_client(zone, directory, &bytes, Over::Udp, route.client.ip()).await {
                            // If the response is lost, the client asks again.
                            let _ = socket.reply(&reply, &route).await;
                        }
                    });
                }
                // An error of an earlier response, whose client has gone.
                Err(_) => sleep(PAUSE).await,
            },
        }
    }
}

async fn connections<D: Directory>(listener: &Listener, zone: &Zone, directory: &D) {
    let (limit, _reported) = Connections::reported("dns_connections", listener.max_connections);
    let make_room = Notify::new();
    let mut running = FuturesUnordered::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(()) = running.next(), if !running.is_empty() => continue,
            accepted = listener.tcp.accept() => accepted,
        };
        let Ok((stream, from)) = accepted else {
            // For example, there are no more file descriptors.
            sleep(PAUSE).await;
            continue;
        };
        if running.len() >= listener.max_connections {
            make_room.notify_one();
            running.next().await;
        }
        running.extend(limit.open().map(|counted| converse(stream, from.ip(), counted, &make_room, zone, directory)));
    }
}

/// Serves one connection, query by query, until it ends.
async fn converse<D: Directory>(
    mut stream: TcpStream,
    client: IpAddr,
    _counted: OpenSocket,
    make_room: &Notify,
    zone: &Zone,
    directory: &D,
) {
    let _ = stream.set_nodelay(true);
    let mut grace = GRACE;
    while let Some(Some(question)) = wait_for_client(read(&mut stream), grace, make_room).await {
        let Some(reply) = answer_client(zone, directory, &question, Over::Tcp, client).await else { return };
        let Ok(length) = u16::try_from(reply.len()) else { return };
        let message = [&length.to_be_bytes()[..], &reply].concat();
        let Some(Ok(())) = wait_for_client(stream.write_all(&message), GRACE, make_room).await else { return };
        grace = Duration::ZERO;
    }
}

/// Returns `None` if the client takes too long, or if it has to make room once `grace` has passed.
async fn wait_for_client<T>(io: impl Future<Output = T>, grace: Duration, make_room: &Notify) -> Option<T> {
    let displaced = async {
        sleep(grace).await;
        // `Notify` wakes its waiters in the order of their arrival.
        make_room.notified().await;
    };
    tokio::select! {
        biased;
        done = timeout(IDLE, io) => done.ok(),
        () = displaced => None,
    }
}

/// Reads a query. Returns `None` at the end of the stream, or if the announced length is too large.
async fn read(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let length = usize::from(stream.read_u16().await.ok()?);
    if length > QUESTION_BYTES {
        return None;
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await.ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;
    use hickory_proto::{
        op::{Message, Query},
        rr::RecordType,
    };
    use wardlock_client::Error;

    use super::*;
    use crate::dns::Service;

    struct Empty;

    impl Directory for Empty {
        async fn service(&self, _: &str) -> Result<Option<Arc<Service>>, Error> {
            Ok(None)
        }

        async fn host(&self, _: &str) -> Vec<IpAddr> {
            Vec::new()
        }
    }

    /// Returns the connection, which stays open.
    async fn ask(server: SocketAddr) -> TcpStream {
        let mut query = Message::query();
        query.add_query(Query::query("web.service.wardlock.".parse().unwrap(), RecordType::A));
        let (bytes, mut stream) = (query.to_vec().unwrap(), TcpStream::connect(server).await.unwrap());
        stream.write_all(&[&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()).await.unwrap();
        assert_eq!(Message::from_vec(&read(&mut stream).await.unwrap()).unwrap().queries, query.queries);
        stream
    }

    #[tokio::test]
    async fn idle_and_silent_connections_make_room_for_queries() {
        let listener = Listener { max_connections: 4, ..Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap() };
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, Zone::new("wardlock", 0).unwrap(), Empty));
        let mut silent = join_all([address; 4].map(TcpStream::connect)).await;
        let answered = timeout(IDLE, join_all([address; 50].map(ask))).await;
        assert!(answered.is_ok(), "queries wait for no idle connection to time out");
        assert!(read(silent[0].as_mut().unwrap()).await.is_none());
        server.abort();
    }
}
