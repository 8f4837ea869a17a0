// The trust bundle and this host's issuer certificate, as stored on disk. This type reads no private keys.

import Glibc
import HostSupport
import Identity
import Primitives
import Workloads

package struct StoredTrustState {
    package let bundle: TrustBundle
    /// This host's issuer certificate; nil if it has none yet, or if the file is damaged or this user may not read it.
    package let issuer: Certificate?
    /// Whether the root key is stored on this host, as it is on the host that created a local domain. The key of a manager that
    /// joined later (`manager.key`) doesn't count.
    package let hasRootKey: Bool

    /// Reads the trust files. Fails if there is no trust domain yet.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        let path = paths.trustBundleFile
        guard FileStatus(paths.trustDirectory) != nil else { return nil }
        let bytes = try FileContent.read(path, atMost: Limits.trustBundleBytesMaximum + 1)
        do { bundle = try TrustBundle(canonical: bytes) } catch {
            throw CommandError(
                "\(path) isn't a trust bundle: \(error)", fix: "restore the directory from a backup",
                exitCode: 1
            )
        }
        let certificate = paths.issuerCertificateFile
        issuer = (try? FileContent.read(certificate, atMost: Limits.certificateBytesMaximum + 1))
            .flatMap { try? Certificate(canonical: $0) }
        hasRootKey = FileStatus(paths.rootKeyFile) != nil
    }

    /// Returns the name of this host's trust domain, if it is known.
    package static func trustDomainName(_ paths: MeshPaths) -> String? {
        ((try? StoredTrustState(paths)) ?? nil)?.bundle.trustDomain
    }
}
