//! CORS and origin checks. The configured origins are allowed, and so is every loopback origin in a local request.
//! The wildcard `*` is never used, and other origins never get to use cookies.

use std::time::Duration;

use axum::http::header::{
    ACCEPT, ACCEPT_RANGES, AUTHORIZATION, CONTENT_DISPOSITION, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    HOST, IF_NONE_MATCH, IF_RANGE, ORIGIN, RANGE, RETRY_AFTER,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, request};
use kalam_link_core::ErrorCode;
use kalam_serving::config::{Origins, Scheme};
use kalam_serving::response::RequestError;
use tower_http::cors::{AllowOrigin, CorsLayer};

use super::exposure::{Exposure, is_loopback_host};
use super::leader_hint::LEADER;
use super::middleware::REQUEST_ID;

const PREFLIGHT_SECONDS: u64 = 600;

/// The header in which a browser says whether a request is same-origin. It is reliable even if a proxy rewrites `Host`.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

pub(crate) fn layer(origins: Origins, exposure: Exposure) -> CorsLayer {
    let allowed = move |origin: &HeaderValue, _: &request::Parts| {
        origin
            .to_str()
            .is_ok_and(|origin| is_allowed(origin, &origins, exposure))
    };
    CorsLayer::new()
        .allow_origin(AllowOrigin::predicate(allowed))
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

fn is_allowed(origin: &str, origins: &Origins, exposure: Exposure) -> bool {
    origins.contains(origin) || (exposure == Exposure::Loopback && is_loopback_origin(origin))
}

/// Rejects a browser request from a disallowed origin. CORS alone only hides the response from that origin; it does not
/// stop the request from being executed.
pub(crate) fn check_browser_origin(
    headers: &HeaderMap,
    origins: &Origins,
    exposure: Exposure,
    scheme: Scheme,
) -> Result<(), RequestError> {
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    if is_from_own_origin(headers, scheme)
        || origin.is_some_and(|origin| is_allowed(origin, origins, exposure))
    {
        Ok(())
    } else {
        Err(RequestError::new(
            ErrorCode::PermissionDenied,
            "permission denied: this origin is not in `security.allowed_origins`",
        ))
    }
}

/// Returns whether a request comes from a web app on the server's own origin, or not from a browser. Over plain HTTP,
/// browsers send `Sec-Fetch-Site` only to loopback hosts.
pub(super) fn is_from_own_origin(headers: &HeaderMap, scheme: Scheme) -> bool {
    match (headers.get(FETCH_SITE), headers.get(ORIGIN)) {
        (Some(site), _) if site == "same-origin" || site == "none" => true,
        (_, Some(origin)) => origin
            .to_str()
            .is_ok_and(|origin| is_same_origin(origin, headers, scheme)),
        (site, None) => site.is_none(),
    }
}

/// Returns whether the origin is this server itself, under whichever host name the browser used. A server without
/// TLS may be behind a proxy that has it.
fn is_same_origin(origin: &str, headers: &HeaderMap, scheme: Scheme) -> bool {
    let Some(authority) = origin
        .strip_prefix("http://")
        .filter(|_| scheme == Scheme::Http)
        .or_else(|| origin.strip_prefix("https://"))
    else {
        return false;
    };
    let mut hosts = headers
        .get(HOST)
        .into_iter()
        .chain(headers.get(FORWARDED_HOST));
    hosts.any(|host| host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()))
}

fn is_loopback_origin(origin: &str) -> bool {
    origin
        .strip_prefix("http://")
        .or_else(|| origin.strip_prefix("https://"))
        .is_some_and(is_loopback_host)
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

    #[test]
    fn same_origin_is_detected_from_the_host_header() {
        let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static("Db.example:8080"))]);
        assert!(is_same_origin(
            "http://db.example:8080",
            &headers,
            Scheme::Http
        ));
        assert!(!is_same_origin(
            "http://db.example:8080",
            &headers,
            Scheme::Https
        ));
        assert!(is_same_origin(
            "https://db.example:8080",
            &headers,
            Scheme::Http
        ));
        for origin in [
            "http://db.example",
            "http://evil.example:8080",
            "ftp://db.example:8080",
            "db.example:8080",
            "null",
            "",
        ] {
            assert!(!is_same_origin(origin, &headers, Scheme::Http), "{origin}");
        }
        assert!(!is_same_origin("http://", &HeaderMap::new(), Scheme::Http));
    }
}
