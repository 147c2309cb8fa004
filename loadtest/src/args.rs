//! Parsers for the values that many commands take.

use std::time::Duration;

use wardlock_protocol::limits::CONFIG_VALUE_BYTES;

/// Parses a duration of up to a day: `20s`, `500ms`, `2m`, or seconds without a unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    const MAX: Duration = Duration::from_secs(86_400);
    let parsed = match text.parse::<f64>() {
        Ok(seconds) => {
            Duration::try_from_secs_f64(seconds).map_err(|_| format!("{text} is not from 0 seconds to a day"))?
        }
        Err(_) => humantime::parse_duration(text)
            .map_err(|error| format!("{error}; a duration is like 5, 1.5, 5s, 500ms or 2m"))?,
    };
    if parsed <= MAX { Ok(parsed) } else { Err(format!("{text} is more than a day")) }
}

/// Parses a duration above zero.
pub(crate) fn nonzero_duration(text: &str) -> Result<Duration, String> {
    duration(text).and_then(|parsed| if parsed.is_zero() { Err("must be more than 0".to_owned()) } else { Ok(parsed) })
}

/// Parses a percentage.
pub(crate) fn percent(text: &str) -> Result<f64, String> {
    let percent: f64 = text.parse().map_err(|_| format!("{text:?} is not a number"))?;
    if (0.0..=100.0).contains(&percent) { Ok(percent) } else { Err(format!("{text} is not from 0 to 100")) }
}

/// Parses a rate per second.
pub(crate) fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| format!("{text:?} is not a number"))?;
    if (0.001..=10_000_000.0).contains(&rate) { Ok(rate) } else { Err(format!("{text} is not from 0.001 to 10000000")) }
}

/// Parses the size of a configuration value, in bytes.
pub(crate) fn value_size(text: &str) -> Result<u32, String> {
    let size = text.parse().ok().filter(|size| *size as usize <= CONFIG_VALUE_BYTES);
    size.ok_or_else(|| format!("must be a number of bytes from 0 to {CONFIG_VALUE_BYTES}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_or_are_seconds() {
        assert_eq!(duration("20s"), Ok(Duration::from_secs(20)));
        assert_eq!(duration("1.5"), Ok(Duration::from_millis(1_500)));
        assert_eq!(duration("2m 500ms"), Ok(Duration::from_millis(120_500)));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        for wrong in ["", "-1", "25h", "NaN", "inf", "soon"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert!(nonzero_duration("0s").is_err());
    }
}
