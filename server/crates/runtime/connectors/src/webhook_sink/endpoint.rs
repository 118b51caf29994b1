//! A webhook's URL and keys, and requests that are signed by the [Standard Webhooks](https://www.standardwebhooks.com) scheme.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::NaiveDateTime;
use kalam_model::Timestamp;
use kalam_segment::address_guard;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use reqwest::{Client, Url};

use crate::error::Error;
use crate::options::Options;
use crate::tls;

const TIMEOUT: Duration = Duration::from_secs(15);

/// A response body up to this size is read and discarded, so that its connection can be reused.
const DRAINED_BYTES_MAX: usize = 64 << 10;

/// The longest wait that a receiver can request, so that one wrong header does not outlast the topic's default retention.
const RETRY_AFTER_SECONDS_MAX: u32 = 86_400;

/// The receiver of a webhook sink.
pub(crate) struct Endpoint {
    url: Url,
    /// One key, or two during a rotation.
    keys: Vec<hmac::Key>,
    client: Client,
}

impl Endpoint {
    /// Validates the options, without opening a connection.
    pub fn new(options: &mut Options) -> Result<Self, Error> {
        let url = parse_url(&options.required("URL")?)?;
        if !options.flag("ALLOW_HTTP")? && url.scheme() == "http" {
            return Err(Error::option(
                "URL",
                "must use https, unless ALLOW_HTTP = true",
            ));
        }
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        if let Some(text) = options.text("AUTHORIZATION") {
            let mut value = HeaderValue::from_str(text.trim())
                .map_err(|_| Error::option("AUTHORIZATION", "is not a valid header value"))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        // A proxy would resolve the host itself, and so bypass the address check.
        let client = address_guard::http_client(tls::client_config(options)?)
            .no_proxy()
            .user_agent(concat!("kalamdb/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .timeout(TIMEOUT);
        Ok(Self {
            url,
            keys: parse_keys(&options.text("SECRET").unwrap_or_default())?,
            client: client.build()?,
        })
    }

    /// Returns the URL without its path and query string, which can be secret.
    pub fn public_url(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// Succeeds if the receiver returns a 2xx status in time.
    pub async fn post(&self, id: &str, body: String) -> Result<(), Error> {
        let seconds = Timestamp::now().unix_ms() / 1_000;
        let request = self
            .client
            .post(self.url.clone())
            .header("webhook-id", id)
            .header("webhook-timestamp", seconds)
            .header("webhook-signature", sign(&self.keys, id, seconds, &body));
        let (mut response, mut drained) = (request.body(body).send().await?, 0);
        while drained < DRAINED_BYTES_MAX
            && let Ok(Some(chunk)) = response.chunk().await
        {
            drained += chunk.len();
        }
        match response.status().as_u16() {
            200..300 => Ok(()),
            410 => Err(Error::Gone),
            status => Err(Error::Status {
                status,
                retry_after_seconds: response
                    .headers()
                    .get(RETRY_AFTER)
                    .and_then(|value| parse_retry_after(value.to_str().ok()?, Timestamp::now())),
            }),
        }
    }
}

/// Returns the seconds to wait. RFC 9110 allows a number of seconds, or a date in one of three formats.
fn parse_retry_after(text: &str, now: Timestamp) -> Option<u32> {
    const DATES: [&str; 3] = [
        "%a, %d %b %Y %T GMT",
        "%A, %d-%b-%y %T GMT",
        "%a %b %e %T %Y",
    ];
    // Some rate limiters send a fraction.
    let seconds = text
        .parse::<f64>()
        .ok()
        .filter(|seconds| seconds.is_finite())
        .or_else(|| {
            let date = DATES
                .iter()
                .find_map(|format| NaiveDateTime::parse_from_str(text, format).ok())?;
            Some(date.and_utc().timestamp() as f64 - now.0 as f64 / 1e6)
        })?;
    Some((seconds.ceil() as u32).min(RETRY_AFTER_SECONDS_MAX))
}

fn parse_url(text: &str) -> Result<Url, Error> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or_else(|| Error::option("URL", "must be a URL such as https://example.com/hook"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(Error::option(
            "URL",
            "must not contain credentials: use the option AUTHORIZATION",
        ));
    }
    if url
        .host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .parse()
        .is_ok_and(address_guard::is_forbidden)
    {
        return Err(Error::option(
            "URL",
            "must not have a link-local or metadata address",
        ));
    }
    Ok(url)
}

fn parse_keys(secrets: &str) -> Result<Vec<hmac::Key>, Error> {
    let parse = |secret: &str| {
        let bytes = STANDARD
            .decode(secret.strip_prefix("whsec_").unwrap_or(secret))
            .ok()?;
        (24..=64)
            .contains(&bytes.len())
            .then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };
    let keys: Option<Vec<_>> = secrets.split_whitespace().map(parse).collect();
    keys.filter(|keys| (1..=2).contains(&keys.len()))
        .ok_or_else(|| {
            Error::option(
                "SECRET",
                "must be 24 to 64 random bytes in base64, as `openssl rand -base64 32` prints them",
            )
        })
}

fn sign(keys: &[hmac::Key], id: &str, seconds: u64, body: &str) -> String {
    let signatures = keys.iter().map(|key| {
        let mut context = hmac::Context::with_key(key);
        context.update(format!("{id}.{seconds}.").as_bytes());
        context.update(body.as_bytes());
        format!("v1,{}", STANDARD.encode(context.sign()))
    });
    Vec::from_iter(signatures).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example is from the test suite of the Standard Webhooks libraries.
    #[test]
    fn the_signature_matches_the_reference_example() {
        let keys = parse_keys("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        assert_eq!(
            sign(
                &keys,
                "msg_p5jXN8AQM9LWM0D4loKWxJek",
                1_614_265_330,
                r#"{"test": 2432232314}"#
            ),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let now = Timestamp::from_unix_ms(784_111_740_500);
        for (text, seconds) in [
            ("120", Some(120)),
            ("0.2", Some(1)),
            ("99999999999999999999", Some(RETRY_AFTER_SECONDS_MAX)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(37)),
            ("Sunday, 06-Nov-94 08:49:37 GMT", Some(37)),
            ("Sun Nov  6 08:49:37 1994", Some(37)),
            ("Sat, 05 Nov 1994 08:49:37 GMT", Some(0)),
            ("infinity", None),
            ("", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds, "{text}");
        }
    }

    /// Only text is parsed here: no client exists that could open a connection.
    #[test]
    fn link_local_addresses_are_rejected_in_every_spelling() {
        for host in [
            "169.254.0.7",
            "0xa9fe0007",
            "2851995655",
            "0251.254.7",
            "169.254.0.7.",
            "[::ffff:169.254.0.7]",
            "[fe80::7]",
        ] {
            let error = parse_url(&format!("https://{host}/hook")).unwrap_err();
            assert!(error.to_string().contains("link-local"), "{host}");
        }
        assert!(parse_url("https://[::1]:8443/hook?code=1").is_ok());
    }
}
