use arrow::datatypes::Schema;

use super::*;

/// Polls a query that has a batch ready and whose deadline has passed. The argument is the time when the reader
/// received the previous batch.
async fn next(delivered_at: Option<Instant>) -> Result<usize, Error> {
    let (sender, batches) = mpsc::channel(1);
    let empty = RecordBatch::new_empty(Arc::new(Schema::empty()));
    sender.send(empty).await.unwrap();
    let over = Instant::now() - Duration::from_secs(1);
    let mut running = BatchReceiver {
        batches: Arc::new(Mutex::new(batches)),
        running: AbortOnDrop(tokio::spawn(std::future::pending())),
        cancel: None,
        deadline: Box::pin(tokio::time::sleep_until(over.into())),
        delivered_at,
        limit_ms: 1,
        is_finished: false,
    };
    let batch = running.next().await.unwrap();
    batch.map(|batch| batch.num_rows())
}

#[tokio::test]
async fn i13_a_query_that_is_read_too_slowly_times_out() {
    let slow = with_time_limit(Duration::ZERO, std::future::pending()).await;
    assert!(matches!(slow, Err(Error::Timeout { limit_ms: 0 })));
    assert!(matches!(
        with_time_limit(STREAM_TIME_MAX, async { Ok(()) }).await,
        Ok(())
    ));
}

#[tokio::test]
async fn reader_time_does_not_count_towards_the_timeout() {
    let long_ago = Instant::now() - Duration::from_secs(60);
    assert!(matches!(next(Some(long_ago)).await, Ok(0)));
    assert!(matches!(next(None).await, Err(Error::Timeout { .. })));
}
