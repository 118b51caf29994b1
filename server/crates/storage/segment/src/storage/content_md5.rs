//! Adds `Content-MD5` to each upload to S3, because a bucket with Object Lock rejects an upload without a checksum.
//!
//! object_store can only send `x-amz-checksum-sha256`, which some S3-compatible servers ignore or reject. It has no hook
//! before it signs a request, and AWS requires the signature to cover `Content-MD5`, so the request is signed again.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};

/// A connector or client whose uploads have a `Content-MD5` header.
#[derive(Debug)]
pub(super) struct WithContentMd5<T> {
    pub inner: T,
    pub credentials: AwsCredentialProvider,
}

impl<C: HttpConnector> HttpConnector for WithContentMd5<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(WithContentMd5 {
            inner: self.inner.connect(options)?,
            credentials: self.credentials.clone(),
        }))
    }
}

impl HttpService for WithContentMd5<HttpClient> {
    fn call<'client, 'future>(
        &'client self,
        mut request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'client: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            if needs_checksum(&request) {
                let checksum = md5_of_body(&request).await?.parse();
                let checksum = checksum.expect("Base64 is a valid header value");
                request.headers_mut().insert("content-md5", checksum);
                self.sign_again(&mut request).await?;
            }
            self.inner.execute(request).await
        })
    }
}

impl WithContentMd5<HttpClient> {
    /// Replaces the signature, if the request has one. The region and the hash of the body stay the same.
    async fn sign_again(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        // The first field is `Credential=key/date/region/s3/aws4_request`.
        let region = header(request, "authorization")
            .and_then(|value| value.split_once("/s3/aws4_request")?.0.rsplit('/').next());
        let Some(region) = region.map(str::to_owned) else {
            return Ok(());
        };
        // The header can also be `UNSIGNED-PAYLOAD`.
        let sha256 =
            header(request, "x-amz-content-sha256").and_then(|text| hex::decode(text).ok());
        let credential = self.credentials.get_credential().await;
        let credential =
            credential.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        AwsAuthorizer::new(&credential, "s3", &region)
            .with_sign_payload(sha256.is_some())
            .try_authorize(request, sha256.as_deref())
            .map_err(|error| HttpError::new(HttpErrorKind::Request, error))
    }
}

/// Returns whether the request uploads an object or a part. The directory buckets of S3 Express support neither MD5 nor
/// Object Lock.
fn needs_checksum(request: &HttpRequest) -> bool {
    let has = |name| request.headers().contains_key(name);
    request.method() == "PUT" && !has("x-amz-copy-source") && !has("x-amz-s3session-token")
}

async fn md5_of_body(request: &HttpRequest) -> Result<String, HttpError> {
    // Only a response's body can be read as a stream. The clone shares the bytes.
    let mut chunks = HttpResponseBody::new(request.body().clone()).bytes_stream();
    let mut md5 = Md5::new();
    while let Some(chunk) = chunks.try_next().await? {
        md5.update(&chunk);
    }
    Ok(BASE64_STANDARD.encode(md5.finalize()))
}

fn header<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
}
