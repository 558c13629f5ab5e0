//! Authentication, open ports, TLS and the expiry of certificates.

use crate::cli::doctor::findings::Findings;
use crate::cli::doctor::findings::Severity::{Critical, Warning};
use crate::cli::doctor::survey::Survey;
use crate::cli::status::period;

const DAY_S: u64 = 86_400;
/// As in the alert `CstoreCertificateEnds`. Automatic renewal usually comes with 30 days left.
const EXPIRY_WARNING_S: u64 = 14 * DAY_S;
const EXPIRY_CRITICAL_S: u64 = 3 * DAY_S;

pub(super) fn authentication(survey: &Survey, findings: &mut Findings) {
    let members = findings.examined(survey);
    let is_intended = members.iter().any(|(_, facts)| facts.auth);
    for &(member, facts) in members.iter().filter(|(_, facts)| !facts.auth) {
        let (severity, detail) = match (is_intended, facts.is_remote) {
            (true, _) => (Critical, "although other members require it"),
            (false, true) => (Critical, "and the client port is open to other machines"),
            (false, false) => (Warning, "so every local process has full access"),
        };
        let message = format!("authentication is off, {detail}");
        let remedy = "set --auth on every member (docs/operations/security.md)";
        findings.add(severity, "auth_off", Some(member), &message, remedy);
    }
}

pub(super) fn ports(survey: &Survey, findings: &mut Findings) {
    for (member, facts) in findings.examined(survey) {
        for exposure in &facts.exposures {
            let severity = if exposure.is_critical {
                Critical
            } else {
                Warning
            };
            let (message, remedy) = (&exposure.problem, &exposure.remedy);
            findings.add(severity, "open_port", Some(member), message, remedy);
        }
    }
}

pub(super) fn tls(survey: &Survey, findings: &mut Findings) {
    for (member, facts) in findings.examined(survey) {
        if facts.is_remote && !facts.requires_tls {
            let message = "the client port accepts unencrypted connections from other machines";
            let remedy = "set --tls-mode require on every member (docs/operations/security.md)";
            findings.add(Warning, "plaintext", Some(member), message, remedy);
        }
    }
}

pub(super) fn certificates(survey: &Survey, findings: &mut Findings) {
    for (member, facts) in findings.examined(survey) {
        let now_s = u64::try_from(facts.now_ms / 1_000).unwrap_or(0);
        for (expires_s, code, subject, remedy) in [
            (
                facts.certificate_expires_s,
                "certificate_expiry",
                "the certificate",
                "replace --tls-certificate-key-file; the member reloads it without a restart",
            ),
            (
                facts.authority_expires_s,
                "ca_expiry",
                "the CA certificate",
                "rotate the CA on all members and clients (docs/operations/security.md)",
            ),
        ] {
            let Some(expires_s) = expires_s.filter(|it| *it < now_s + EXPIRY_WARNING_S) else {
                continue;
            };
            let message = match expires_s.checked_sub(now_s) {
                Some(left) => format!("{subject} expires in {}", period(left)),
                None => format!("{subject} expired {} ago", period(now_s - expires_s)),
            };
            let is_urgent = expires_s < now_s + EXPIRY_CRITICAL_S;
            let severity = if is_urgent { Critical } else { Warning };
            findings.add(severity, code, Some(member), &message, remedy);
        }
    }
}
