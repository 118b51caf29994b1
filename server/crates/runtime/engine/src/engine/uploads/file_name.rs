//! Sanitises the name of an uploaded file, and derives its content type.

use kalam_state::Error;

/// The limit of most file systems.
const NAME_BYTES_MAX: usize = 255;

/// Removes directories, control characters, and the characters that can display a false extension by reversing the text.
pub(super) fn sanitise(name: &str) -> Result<String, Error> {
    let is_hidden =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let last = name.rsplit(['/', '\\']).next().unwrap_or(name);
    match last.replace(is_hidden, "").trim() {
        "" | "." | ".." => Ok("file".to_owned()),
        long if long.len() > NAME_BYTES_MAX => Err(Error::FileNameTooLong {
            bytes_max: NAME_BYTES_MAX,
        }),
        name => Ok(name.to_owned()),
    }
}

/// Returns the content type for a name. This is an allow-list: a browser would run the scripts in HTML, SVG and XML.
pub(super) fn content_type(name: &str) -> &'static str {
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    match extension.to_ascii_lowercase().as_str() {
        "avif" => "image/avif",
        "bmp" => "image/bmp",
        "gif" => "image/gif",
        "heic" => "image/heic",
        "jpg" | "jpeg" | "jfif" => "image/jpeg",
        "png" => "image/png",
        "webp" => "image/webp",
        "aac" => "audio/aac",
        "flac" => "audio/flac",
        "m4a" => "audio/mp4",
        "mp3" => "audio/mpeg",
        "oga" | "ogg" | "opus" => "audio/ogg",
        "wav" => "audio/wav",
        "weba" => "audio/webm",
        "m4v" | "mp4" => "video/mp4",
        "mov" => "video/quicktime",
        "ogv" => "video/ogg",
        "webm" => "video/webm",
        "pdf" => "application/pdf",
        "log" | "md" | "txt" => "text/plain",
        _ => "application/octet-stream",
    }
}
