use super::*;

/// Polls a query that has a batch ready and whose deadline has passed. The argument is the time when the reader
/// received the previous batch.
async fn next(handed_over: Option<Instant>) -> Result<usize, Error> {
    let (sender, batches) = mpsc::channel(1);
    let empty = RecordBatch::new_empty(Arc::new(Schema::empty()));
    sender.send(Ok(empty)).await.unwrap();
    let over = Instant::now() - Duration::from_secs(1);
    let mut running = Running {
        batches,
        running: AbortOnDrop(tokio::spawn(std::future::pending())),
        cancel: None,
        deadline: Box::pin(tokio::time::sleep_until(over.into())),
        handed_over,
        limit_ms: 1,
        ended: false,
    };
    let batch = running.next().await.unwrap();
    batch.map(|batch| batch.num_rows())
}

#[tokio::test]
async fn i13_a_query_that_is_read_for_too_long_ends_with_an_error() {
    let slow = within(Duration::ZERO, std::future::pending()).await;
    assert!(matches!(slow, Err(Error::Timeout { limit_ms: 0 })));
    assert!(matches!(
        within(STREAM_TIME_MAX, async { Ok(()) }).await,
        Ok(())
    ));
}

#[tokio::test]
async fn the_time_that_a_reader_takes_is_not_that_of_its_query() {
    let long_ago = Instant::now() - Duration::from_secs(60);
    assert!(matches!(next(Some(long_ago)).await, Ok(0)));
    assert!(matches!(next(None).await, Err(Error::Timeout { .. })));
}
