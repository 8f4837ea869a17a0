import Testing

@testable import Images

@Suite struct RegistryAccessTests {
    @Test("a session replaces only the groups of variables that it sets, and an empty value ends a proxy")
    func variables() {
        let kept = ["HTTP_PROXY": "a", "https_proxy": "a", "SSL_CERT_FILE": "/a"]
        func merged(_ own: [String: String]) -> [String: String] {
            RegistryCredentialStore.mergedProxyVariables(
                current: own, stored: kept.merging(["login": "secret"]) { $1 })
        }
        #expect(merged(["PATH": "/bin"]) == kept)
        #expect(merged(["no_proxy": "b"]) == kept.merging(["no_proxy": "b"]) { $1 })
        #expect(
            merged(["SSL_CERT_DIR": "/b"]) == ["HTTP_PROXY": "a", "https_proxy": "a", "SSL_CERT_DIR": "/b"])
        #expect(merged(["HTTPS_PROXY": "b"]) == ["HTTPS_PROXY": "b", "SSL_CERT_FILE": "/a"])
        #expect(merged(["HTTPS_PROXY": ""]) == ["HTTPS_PROXY": "", "SSL_CERT_FILE": "/a"])
    }
}
