// A record about HTTPS sites that the hosts of a domain share. If two records have the same ID, the one with the higher `rank` wins.

import Primitives

package struct SharedSiteCredentialRecord: Equatable {
    package enum SiteRecordKind: String {
        /// The key of the ACME account.
        case account
        /// The root certificate of the domain's private certificate authority.
        case authority
        case certificate
        /// The last failure to obtain a certificate, or a user's request for a new certificate.
        case attempt
    }

    let kind: SiteRecordKind
    /// The HTTPS site's name. Empty in the records for the ACME account and for the domain's private certificate authority.
    let name: String
    var rank: UInt64 = 0
    /// The host that created the record. `time` is the creation time, in seconds since 1970.
    var host = ""
    var time = 0
    /// The private key, in PEM format like `certificate`.
    package var key = ""
    package var certificate = ""
    /// Depends on `kind`. For an ACME account, this is its thumbprint. For a certificate, it is the ACME directory. For an
    /// attempt to get a certificate, it is a hash of the settings that were used.
    var source = ""
    /// The certificate is valid from `begin` to `end`. In an `attempt` record, `end` is when the certificate authority permits a retry.
    var begin = 0
    var end = 0
    /// How many attempts in a row have failed to get a certificate. `what` describes the last failure, and `fix` suggests a remedy.
    var failures = 0
    var what = ""
    var fix = ""
    /// Whether a user requested a new certificate even if the current certificate is still valid.
    var isForced = false

    init(_ kind: SiteRecordKind, _ name: String = "") {
        self.kind = kind
        self.name = name
    }

    var id: String { SharedSiteCredentialRecord.recordID(kind: kind, siteName: name) }

    static func recordID(kind: SiteRecordKind, siteName name: String = "") -> String {
        "\(kind.rawValue) \(name)"
    }

    /// The renewal time: a third of the lifetime before expiry (30 of Let's Encrypt's 90 days), but no sooner than a tenth of the
    /// lifetime after the record was created.
    var renewsAt: Int { max(end - (end - begin) / 3, min(time, end) + (end - begin) / 10) }

    var cbor: CBOR {
        let texts = [kind.rawValue, name, host, key, certificate, source, what, fix]
        let numbers = [rank] + [time, begin, end, failures, isForced ? 1 : 0].map { UInt64(clamping: $0) }
        return .array([.texts(texts), .array(numbers.map { .unsigned($0) })])
    }

    /// Decodes a record from a list of strings and a list of numbers. Extra entries in either list are ignored, because later
    /// versions may append entries.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item) else { return nil }
        let texts = fields.arrayElementsSkippingInvalid(0, as: \.asText)
        let numbers = fields.arrayElementsSkippingInvalid(1, as: \.asUnsigned)
        guard texts.count >= 8, numbers.count >= 6, let kind = SiteRecordKind(rawValue: texts[0]),
            numbers[0] < 1 << 62,
            numbers[1...5].allSatisfy({ $0 < 1 << 40 })
        else { return nil }
        self.init(kind, texts[1])
        host = texts[2]
        key = texts[3]
        certificate = texts[4]
        source = texts[5]
        what = texts[6]
        fix = texts[7]
        rank = numbers[0]
        time = Int(numbers[1])
        begin = Int(numbers[2])
        end = Int(numbers[3])
        failures = Int(numbers[4])
        isForced = numbers[5] == 1
    }
}
