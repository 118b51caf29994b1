//! CORS and origin checks. The configured origins are allowed, and so is every loopback origin while the server listens
//! on a loopback address. The wildcard `*` is never used.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use axum::http::header::{
    ACCEPT, ACCEPT_RANGES, AUTHORIZATION, CONTENT_DISPOSITION, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, IF_RANGE, ORIGIN, RANGE, RETRY_AFTER,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, request};
use kalam_link_core::ErrorCode;
use kalam_serving::config::{Origins, without_port};
use kalam_serving::response::RequestError;
use tower_http::cors::{AllowOrigin, CorsLayer};

use super::Exposure;
use super::leader_hint::LEADER;
use super::middleware::REQUEST_ID;

const PREFLIGHT_SECONDS: u64 = 600;

/// The header in which a browser says whether a request is same-origin. It is reliable even if a proxy rewrites `Host`.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

pub(crate) fn layer(origins: Origins, exposure: Exposure) -> CorsLayer {
    let allowed = move |origin: &HeaderValue, _: &request::Parts| {
        origin
            .to_str()
            .is_ok_and(|origin| is_allowed(origin, &origins, exposure))
    };
    CorsLayer::new()
        .allow_origin(AllowOrigin::predicate(allowed))
        .allow_credentials(true)
        .allow_methods([Method::GET, Method::POST])
        .allow_headers([
            ACCEPT,
            AUTHORIZATION,
            CONTENT_TYPE,
            REQUEST_ID,
            RANGE,
            IF_RANGE,
            IF_NONE_MATCH,
        ])
        .expose_headers([
            REQUEST_ID,
            RETRY_AFTER,
            ACCEPT_RANGES,
            CONTENT_DISPOSITION,
            CONTENT_RANGE,
            ETAG,
            LEADER,
        ])
        .max_age(Duration::from_secs(PREFLIGHT_SECONDS))
}

pub(crate) fn is_allowed(origin: &str, origins: &Origins, exposure: Exposure) -> bool {
    origins.contains(origin) || (exposure == Exposure::Loopback && is_loopback_origin(origin))
}

/// Rejects a browser request from a disallowed origin. CORS alone only hides the response from that origin; it does not
/// stop the request from being executed.
pub(crate) fn check_browser_origin(
    headers: &HeaderMap,
    origins: &Origins,
    exposure: Exposure,
) -> Result<(), RequestError> {
    let is_own = |site: &HeaderValue| site == "same-origin" || site == "none";
    let is_known = |origin: &HeaderValue| {
        origin
            .to_str()
            .is_ok_and(|origin| is_allowed(origin, origins, exposure))
    };
    if headers.get(FETCH_SITE).is_none_or(is_own) || headers.get(ORIGIN).is_some_and(is_known) {
        Ok(())
    } else {
        Err(origin_not_allowed())
    }
}

pub(crate) fn origin_not_allowed() -> RequestError {
    RequestError::new(
        ErrorCode::PermissionDenied,
        "permission denied: this origin is not in `security.allowed_origins`",
    )
}

fn is_loopback_origin(origin: &str) -> bool {
    let Some(authority) = origin
        .strip_prefix("http://")
        .or_else(|| origin.strip_prefix("https://"))
    else {
        return false;
    };
    let host = without_port(authority);
    if let Some(address) = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        return address.parse().is_ok_and(|ip: Ipv6Addr| ip.is_loopback());
    }
    // Browsers resolve every subdomain of `localhost` to this machine, regardless of DNS.
    let name = host.to_ascii_lowercase();
    name == "localhost"
        || name.ends_with(".localhost")
        || name.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_only_the_port() {
        let origins = Origins::new(vec!["http://localhost:*".to_owned()]).unwrap();
        for page in ["http://localhost:5173", "http://localhost"] {
            assert!(origins.contains(page), "{page}");
        }
        for page in [
            "https://localhost:5173",
            "http://localhost.example:80",
            "http://localhost:80.example",
            "http://localhost:*",
        ] {
            assert!(!origins.contains(page), "{page}");
        }
        for pattern in ["http://*:*", "http://:*", "http://*.example"] {
            assert!(Origins::new(vec![pattern.to_owned()]).is_err(), "{pattern}");
        }
    }

    #[test]
    fn only_configured_and_loopback_origins_are_allowed() {
        let origins = Origins::new(vec!["https://app.example.com".to_owned()]).unwrap();
        let check = |origin: &str, exposure| is_allowed(origin, &origins, exposure);
        for exposure in [Exposure::Loopback, Exposure::Network] {
            assert!(check("https://app.example.com", exposure));
            for other in [
                "http://app.example.com",
                "https://app.example.com.evil.org",
                "null",
                "*",
                "",
            ] {
                assert!(!check(other, exposure), "{other}");
            }
        }
        for page in [
            "http://localhost:5173",
            "http://app.localhost:5173",
            "https://127.0.0.1",
            "http://127.0.0.2:5173",
            "http://[::1]:80",
        ] {
            assert!(check(page, Exposure::Loopback), "{page}");
            assert!(!check(page, Exposure::Network), "{page}");
        }
        for page in [
            "http://localhost.evil.org",
            "http://evillocalhost",
            "http://128.0.0.1",
            "http://[::2]",
            "http://evil.org:80",
            "http://127.0.0.1.evil.org",
            "ftp://localhost",
        ] {
            assert!(!check(page, Exposure::Loopback), "{page}");
        }
    }
}
