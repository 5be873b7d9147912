//! QR codes for a terminal.

use std::io::{IsTerminal, stdout};

use anyhow::{Result, anyhow};
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};

/// Draws the light modules, which suits a dark background. On a terminal, escape codes select one.
pub(super) fn qr_code(link: &str) -> Result<String> {
    let code = QrCode::with_error_correction_level(link, EcLevel::L)
        .map_err(|error| anyhow!("the link is too long for a QR code: {error}"))?;
    let code =
        code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    if !stdout().is_terminal() {
        return Ok(code);
    }
    let lines: Vec<String> = code.lines().map(|line| format!("\x1b[97;40m{line}\x1b[0m")).collect();
    Ok(lines.join("\n"))
}
