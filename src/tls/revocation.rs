//! The certificate revocation lists (RFC 5280, section 5) in a CA file.
//!
//! The file is trusted as a whole, so a list needs no valid signature. Its dates are ignored too:
//! an outdated list must neither refuse every client nor admit a revoked one again. Every entry
//! revokes, also one with the reason `removeFromCRL` in a delta list.

use std::collections::BTreeMap;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::der::asn1::{AnyRef, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Tag, Tagged};
use x509_cert::ext::pkix::AuthorityKeyIdentifier;
use x509_cert::ext::{Extension, Extensions};
use x509_cert::name::Name;

use super::certificate::{Certificate, is_authority};

/// The name of an issuer, and a serial number.
type CertificateId = (String, Vec<u8>);

/// The revoked certificates, each with the key ids of the CAs that have revoked it. An id is `None`
/// if the list has none. Only the id tells two CAs of one name apart, as in a rotation.
#[derive(Debug, Default)]
pub(super) struct Revoked(BTreeMap<CertificateId, Vec<Option<OctetString>>>);

impl Revoked {
    /// Reads all lists in a PEM file. The error is the problem of the file.
    pub(super) fn parse(pem: &str) -> Result<Self, String> {
        let mut revoked = Self::default();
        // A damaged section of any kind ends the iteration, and the search for certificates reports it.
        let lists = CertificateRevocationListDer::pem_slice_iter(pem.as_bytes());
        for list in lists.map_while(Result::ok) {
            revoked.add(&list).map_err(|error| {
                format!("a revocation list in it is damaged ({error}); check it with openssl crl -in FILE")
            })?;
        }
        Ok(revoked)
    }

    /// Adds a list. x509-cert and webpki refuse version 1, which `openssl ca` writes unless it has a
    /// `crlnumber`, so this picks the fields by their types.
    fn add(&mut self, list: &[u8]) -> der::Result<()> {
        let parts = Vec::<AnyRef>::from_der(list)?;
        let signed = parts.first().ok_or(der::ErrorKind::Failed)?;
        let fields: Vec<AnyRef> = signed.decode_as()?;
        let mut sequences = fields.iter().filter(|field| field.tag() == Tag::Sequence);
        let issuer = sequences.nth(1).ok_or(der::ErrorKind::Failed)?;
        let issuer = issuer.decode_as::<Name>()?.to_string();
        let Some(entries) = sequences.next() else {
            return Ok(());
        };
        let key_id = match fields
            .last()
            .filter(|last| last.tag().is_context_specific())
        {
            Some(extensions) => key_id(Extensions::from_der(extensions.value())?.iter()),
            None => None,
        };
        for entry in entries.decode_as::<Vec<Vec<AnyRef>>>()? {
            let serial = entry.first().ok_or(der::ErrorKind::Failed)?;
            let id = (issuer.clone(), serial.value().to_vec());
            self.0.entry(id).or_default().push(key_id.clone());
        }
        Ok(())
    }

    /// Returns whether a certificate is revoked. A root never is: its serial number can also be
    /// that of the first certificate that it has issued.
    pub(super) fn contains(&self, der: &[u8]) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Ok(certificate) = Certificate::from_der(der) else {
            return false;
        };
        let fields = certificate.tbs_certificate();
        let serial = fields.serial_number().as_bytes().to_vec();
        let Some(revokers) = self.0.get(&(fields.issuer().to_string(), serial)) else {
            return false;
        };
        let issuer = key_id(fields.extensions().into_iter().flatten());
        let may_be_issuer =
            |revoker: &Option<_>| revoker.is_none() || issuer.is_none() || *revoker == issuer;
        !is_root(&certificate) && revokers.iter().any(may_be_issuer)
    }
}

fn is_root(certificate: &Certificate) -> bool {
    let fields = certificate.tbs_certificate();
    fields.subject() == fields.issuer() && is_authority(certificate)
}

/// Returns the id of the key that has signed a certificate or a list.
fn key_id<'a>(mut extensions: impl Iterator<Item = &'a Extension>) -> Option<OctetString> {
    let extension =
        extensions.find(|extension| extension.extn_id == AuthorityKeyIdentifier::OID)?;
    let identifier = AuthorityKeyIdentifier::from_der(extension.extn_value.as_bytes());
    identifier.ok()?.key_identifier
}
