import Applications
import Primitives
import SeededInput
import Testing
import Workloads

@testable import Sites

@Suite struct SiteMutationTests {
    static let certificate = """
        -----BEGIN CERTIFICATE-----
        MIIBJTCB2KADAgECAhRvvrEK1EIaF6P4c0sPZYuUoyyFZjAFBgMrZXAwDDEKMAgG
        A1UEAwwBeDAgFw0yNjEyMjYwMzE0NTJaGA8yMDU0MDUxMzAzMTQ1MlowDDEKMAgG
        A1UEAwwBeDAqMAUGAytlcAMhAFk56XMmfYFh/znS0KSM794pmJ7z//WH7W/JL7XW
        NHJro0owSDAnBgNVHREEIDAegg1hLmV4YW1wbGUuY29tgg0qLmV4YW1wbGUub3Jn
        MB0GA1UdDgQWBBTxtq1hCVBCuu5lKERnbVRnUxoktzAFBgMrZXADQQAyY0gEzSzD
        53G6xIunwKjwbDjmMqPTfDibQ/zfmtKI/EPJrwo7WDt1O3DMmq0yU750DCpNiW+T
        kiCMmEgmI/IB
        -----END CERTIFICATE-----
        """

    private static let properties: [Mutations.Property] = [
        ("x509", { bytes in _ = X509Summary(der: bytes) }),
        (
            "site",
            { bytes in
                guard let site = try? WebsiteConfiguration(parsing: String(decoding: bytes, as: UTF8.self))
                else { return }
                precondition(WebsiteConfiguration(site.item) == site)
                // Caddy would replace them.
                precondition(!(site.names + site.allowed + [site.path]).joined().contains("{"))
            }
        ),
        (
            "site-exchange",
            { bytes in
                for record in SiteCredentialExchange.Message(bytes)?.records ?? [] {
                    precondition(
                        SharedSiteCredentialRecord(record.cbor) == record && record.renewsAt < 1 << 42)
                }
            }
        ),
    ]

    @Test("no damage to a certificate, a site or a message about them ends its reader")
    func mutations() throws {
        let der = try #require(X509Summary.pemBlock("CERTIFICATE", in: Self.certificate))
        try Mutations.check("x509", of: Self.properties, from: [der])
        let text = WebsiteConfiguration.joinFieldsWithNUL([
            ("name", "*.a.example/api"), ("from", "10.0.0.0/8"), ("login", "auth"), ("allow", "a@b"),
        ])
        try Mutations.check(
            "site", of: Self.properties, from: [Array(text.utf8), Array("http://a.lan/x".utf8)])
        let message = SiteCredentialExchange.Message(
            ranks: ["account ": 7], records: [SharedSiteCredentialRecord(.certificate, "a.example")])
        try Mutations.check("site-exchange", of: Self.properties, from: [message.encoded()])
    }
}
