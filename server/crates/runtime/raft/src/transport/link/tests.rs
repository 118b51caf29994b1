use futures::FutureExt as _;
use tokio::sync::mpsc;

use super::*;

/// Returns one end of a link, and the channels that the other end accepts. It rejects the greeting `bad`.
fn connect() -> (Arc<Link>, mpsc::Receiver<Channel>) {
    let (streams, (sender, accepted)) = (tokio::io::duplex(1 << 10), mpsc::channel(8));
    let links = [(true, streams.0), (false, streams.1)].map(|(is_dialer, stream)| {
        let (link, sender) = (Link::new(is_dialer), sender.clone());
        let (running, (reader, writer)) = (Arc::clone(&link), tokio::io::split(stream));
        let accept = move |channel: Channel, greeting: &[u8]| match greeting {
            b"bad" => channel.reject("no such group"),
            _ => sender.try_send(channel).unwrap(),
        };
        tokio::spawn(async move {
            tokio::try_join!(
                running.read_frames(reader, accept),
                running.write_frames(writer)
            )
        });
        link
    });
    (Arc::clone(&links[0]), accepted)
}

#[tokio::test]
async fn a_small_message_overtakes_a_large_one() {
    let (link, mut accepted) = connect();
    let (mut large, mut small) = (link.open(b""), link.open(b""));
    let (mut large_end, mut small_end) = (
        accepted.recv().await.unwrap(),
        accepted.recv().await.unwrap(),
    );
    let message = Vec::from_iter((0..1_000_000_u32).map(|number| (number % 251) as u8));
    let overtaking = async {
        tokio::task::yield_now().await;
        small.send(vec![7]).await.unwrap();
        assert_eq!(small_end.receive().await.unwrap(), vec![7]);
        assert!(large_end.receive().now_or_never().is_none());
        large_end.receive().await.unwrap()
    };
    let (sent, received) = tokio::join!(large.send(message.clone()), overtaking);
    assert!(sent.is_ok() && received == message);
}

#[tokio::test]
async fn a_rejected_channel_differs_from_one_that_was_closed() {
    let (link, mut accepted) = connect();
    let error = link.open(b"bad").receive().await.unwrap_err();
    assert_eq!(
        (error.kind(), &*error.to_string()),
        (io::ErrorKind::ConnectionRefused, "no such group")
    );

    link.open(b"").send(vec![1]).await.unwrap();
    let mut end = accepted.recv().await.unwrap();
    assert_eq!(end.receive().await.unwrap(), vec![1]);
    assert_eq!(
        end.receive().await.unwrap_err().kind(),
        io::ErrorKind::UnexpectedEof
    );
}

#[tokio::test]
async fn a_channel_that_is_not_read_blocks_no_other() {
    let (link, mut accepted) = connect();
    let (mut flooded, mut other) = (link.open(b""), link.open(b""));
    let (mut flooded_end, mut other_end) = (
        accepted.recv().await.unwrap(),
        accepted.recv().await.unwrap(),
    );
    for _ in 0..2 * UNREAD_MESSAGES_MAX {
        flooded.send(vec![0; 100]).await.unwrap();
    }
    other.send(vec![1]).await.unwrap();
    assert_eq!(other_end.receive().await.unwrap(), vec![1]);
    for _ in 0..UNREAD_MESSAGES_MAX {
        flooded_end.receive().await.unwrap();
    }
    assert!(flooded_end.receive().await.is_err());

    link.close();
    assert!(other.receive().await.is_err() && link.open(b"").send(Vec::new()).await.is_err());
}
