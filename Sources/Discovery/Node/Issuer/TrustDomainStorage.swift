// Reads the trust domain's files, and creates a local domain on first use.
//
// Theory of operation
//
//   trust/bundle          the encoded trust bundle
//   trust/discovery.key   32 bytes
//   trust/root.key        32 bytes; the root key of the host that created a local domain
//   trust/manager.key     32 bytes; the root key of a host that joined (ManagerRosterUpdater)
//   issuer/issuer.key     32 bytes
//   issuer/issuer.cert    the issuer's encoded certificate
//
//   A local domain's trust directory is created under a temporary name, and renamed once it is complete and synced, so
//   a partial one is never visible. Its issuer is created next, and can be recreated from the root key. This type replaces no
//   other missing or damaged file: the error names the file, and the operator decides.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

enum TrustDomainStorage {
    /// The parts of the domain that every process of the user may read.
    struct PublicDomainData: Sendable {
        var bundle: TrustBundle
        var discoveryKey: DiscoveryKey
    }

    /// The metadata that changes when one of the domain's public files is replaced.
    struct FileVersion: Hashable, Sendable {
        let inode: UInt
        let seconds: Int
        let nanoseconds: Int
    }

    static func publicFileVersions(_ paths: MeshPaths) -> [FileVersion] {
        [paths.trustBundleFile, paths.discoveryKeyFile, paths.issuerCertificateFile].map(fileVersion)
    }

    static func fileVersion(_ path: String) -> FileVersion {
        var status = Glibc.stat()
        guard lstat(path, &status) == 0 else { return FileVersion(inode: 0, seconds: 0, nanoseconds: 0) }
        return FileVersion(
            inode: status.st_ino, seconds: status.st_mtim.tv_sec, nanoseconds: status.st_mtim.tv_nsec)
    }

    /// Reads the domain's trust bundle and discovery key, or returns nil if there is no domain yet.
    static func readPublicData(in paths: MeshPaths) throws(FileError) -> PublicDomainData? {
        guard
            let bytes = try FileBytes.readPrivate(
                paths.trustBundleFile, limit: Limits.trustBundleBytesMaximum)
        else {
            guard access(paths.trustDirectory, F_OK) != 0 else {
                throw missingFileError(paths.trustBundleFile, paths)
            }
            return nil
        }
        let bundle: TrustBundle
        do { bundle = try TrustBundle(canonical: bytes) } catch {
            throw FileError(
                paths.trustBundleFile, "not a valid trust bundle (\(error))", fix: backupRestoreAdvice(paths))
        }
        guard let key = try readSecret(paths.discoveryKeyFile, paths),
            let discoveryKey = DiscoveryKey(key.bytes)
        else { throw missingFileError(paths.discoveryKeyFile, paths) }
        return PublicDomainData(bundle: bundle, discoveryKey: discoveryKey)
    }

    /// Takes an exclusive lock on the domain's files, and returns a descriptor that holds it until closed.
    static func acquireExclusiveLock(_ paths: MeshPaths) throws(FileError) -> Int32 {
        let lock = open(paths.trustLockFile, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard lock >= 0 else { throw FileError(paths.trustLockFile, call: "open") }
        while flock(lock, LOCK_EX) != 0 {
            guard errno != EINTR else { continue }
            defer { close(lock) }
            throw FileError(paths.trustLockFile, call: "flock")
        }
        return lock
    }

    /// Reads the domain with its issuer's keys, and renews the issuer certificate if possible and due. Creates a local domain if
    /// this user has none.
    static func loadOrCreateIssuerKeyMaterial(in paths: MeshPaths, at now: Now) throws(FileError)
        -> IssuerKeyMaterial
    {
        try Directory.makePrivate(paths.state)
        let lock = try acquireExclusiveLock(paths)
        defer { close(lock) }
        guard let published = try readPublicData(in: paths) else {
            try throwIfDomainIsInSystemDirectory(in: paths)
            return try createLocalTrustDomain(in: paths, at: now)
        }
        var domain = try readIssuerKeyMaterial(published, in: paths, at: now)
        domain.managerKey = try OperatorKeyStore.readKey(paths.managerKeyFile)
        if let (part, problem) = domain.inconsistency {
            throw FileError(filePath(of: part, paths), problem, fix: backupRestoreAdvice(paths))
        }
        if domain.shouldSelfRenewIssuer(at: now.wall) {
            do {
                if let renewed = try domain.renewingIssuerCertificate(
                    at: now.wall, for: EnvironmentOverridableDurations.issuerLifetime,
                    serial: .random(in: 1...UInt64.max))
                {
                    domain = renewed
                    try FileBytes.replace(
                        paths.issuerCertificateFile, with: domain.issuerCertificate.encoded)
                }
            } catch let error as FileError {
                throw error
            } catch {
                throw FileError(paths.issuerCertificateFile, "\(error)", fix: backupRestoreAdvice(paths))
            }
        }
        return domain
    }

    /// Throws if the root user's trust domain is still in the directory of mesh-system.service. That service moves the domain
    /// back when it stops, but can't do so after a power failure.
    private static func throwIfDomainIsInSystemDirectory(in paths: MeshPaths) throws(FileError) {
        var shared: MeshPaths = paths
        shared.domain = MeshPaths.systemDomain
        guard shared.domain == paths.state + "/system", access(shared.trustDirectory, F_OK) == 0 else {
            return
        }
        throw FileError(
            shared.trustDirectory, "contains this host's trust domain, but mesh-system is not running",
            fix: "run systemctl start mesh-system; stopping it afterwards returns the domain to root")
    }

    private static func readIssuerKeyMaterial(
        _ published: PublicDomainData, in paths: MeshPaths, at now: Now
    ) throws(FileError) -> IssuerKeyMaterial {
        var rootKey: SigningKeyPair?
        if let seed = try readSecret(paths.rootKeyFile, paths) { rootKey = SigningKeyPair(seed: seed) }
        guard
            let bytes = try FileBytes.readPrivate(
                paths.issuerCertificateFile, limit: Limits.certificateBytesMaximum)
        else {
            guard let rootKey else { throw missingFileError(paths.issuerCertificateFile, paths) }
            return try createIssuerCredentials(published, rootKey, in: paths, at: now)
        }
        let certificate: Certificate
        do { certificate = try Certificate(canonical: bytes) } catch {
            throw FileError(paths.issuerCertificateFile, "\(error)", fix: backupRestoreAdvice(paths))
        }
        guard let key = try readSecret(paths.issuerKeyFile, paths) else {
            throw missingFileError(paths.issuerKeyFile, paths)
        }
        return IssuerKeyMaterial(
            bundle: published.bundle, discoveryKey: published.discoveryKey,
            issuerKey: SigningKeyPair(seed: key), issuerCertificate: certificate, rootKey: rootKey)
    }
}

// MARK: - First use

extension TrustDomainStorage {
    private static func createLocalTrustDomain(in paths: MeshPaths, at now: Now) throws(FileError)
        -> IssuerKeyMaterial
    {
        // If there is an issuer certificate but no trust directory, a trust domain existed here before. Don't silently create a
        // different one.
        guard access(paths.issuerCertificateFile, F_OK) != 0 else {
            throw FileError(
                paths.trustDirectory, "missing, although \(paths.issuerDirectory) exists",
                fix: "restore it from a backup, or move \(paths.issuerDirectory) away too to start over")
        }
        let root = SecretBytes.random()
        let discovery = SecretBytes.random()
        let rootKey = SigningKeyPair(seed: root)
        do {
            let published = PublicDomainData(
                bundle: try IssuerKeyMaterial.makeLocalTrustBundle(rootKey: rootKey, at: now.wall),
                discoveryKey: DiscoveryKey(discovery.bytes)!)
            try makeTrustDirectory(
                paths,
                [
                    (paths.rootKeyFile, root.bytes), (paths.discoveryKeyFile, discovery.bytes),
                    (paths.trustBundleFile, published.bundle.encoded),
                ])
            return try createIssuerCredentials(published, rootKey, in: paths, at: now)
        } catch let error as FileError {
            throw error
        } catch {
            throw FileError(
                paths.trustDirectory, "cannot create a local trust domain: \(error)", fix: "check the clock")
        }
    }

    private static func createIssuerCredentials(
        _ published: PublicDomainData, _ rootKey: SigningKeyPair, in paths: MeshPaths, at now: Now
    ) throws(FileError) -> IssuerKeyMaterial {
        let seed = SecretBytes.random()
        let key = SigningKeyPair(seed: seed)
        let certificate: Certificate
        do {
            certificate = try IssuerKeyMaterial.makeIssuerCertificate(
                of: published.bundle.trustDomain, host: WorkloadName.dnsLabel(fromHostName: hostName()),
                key: key.publicKey, rootKey: rootKey, at: now.wall, serial: .random(in: 1...UInt64.max))
        } catch {
            throw FileError(paths.issuerCertificateFile, "\(error)", fix: "check the clock")
        }
        try Directory.makePrivate(paths.issuerDirectory)
        try FileBytes.replace(paths.issuerKeyFile, with: seed.bytes)
        try FileBytes.replace(paths.issuerCertificateFile, with: certificate.encoded)
        return IssuerKeyMaterial(
            bundle: published.bundle, discoveryKey: published.discoveryKey, issuerKey: key,
            issuerCertificate: certificate, rootKey: rootKey)
    }

    /// Creates the trust directory atomically, by renaming a temporary directory. Any temporary directory of an interrupted
    /// attempt is removed first; its keys were never used.
    private static func makeTrustDirectory(
        _ paths: MeshPaths, _ files: [(path: String, bytes: [UInt8])]
    ) throws(FileError) {
        let fresh = paths.trustDirectory + ".new"
        try removeTree(fresh)
        // For a shared node, all users' launchers must be able to read the trust bundle. The keys always stay private.
        let isShared = RuntimeDirectory(paths: paths).isShared
        guard mkdir(fresh, isShared ? 0o711 : 0o700) == 0 else { throw FileError(fresh, call: "mkdir") }
        for file in files {
            try FileBytes.create(
                fresh + file.path.dropFirst(paths.trustDirectory.count), with: file.bytes,
                mode: isShared && file.path == paths.trustBundleFile ? 0o644 : 0o600)
        }
        try Directory.sync(fresh)
        guard rename(fresh, paths.trustDirectory) == 0 else {
            throw FileError(paths.trustDirectory, call: "rename")
        }
        try Directory.sync(paths.state)
    }

    private static func hostName() -> String {
        var name = [CChar](repeating: 0, count: 256)
        guard gethostname(&name, name.count - 1) == 0 else { return "host" }
        return String(decoding: name.prefix { $0 != 0 }.map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }
}

// MARK: - Reading keys and reporting errors

extension TrustDomainStorage {
    /// Reads a 32-byte secret from a file that only this user can read. Returns nil if the file doesn't exist.
    private static func readSecret(_ path: String, _ paths: MeshPaths) throws(FileError) -> SecretBytes? {
        guard var bytes = try FileBytes.readPrivate(path, limit: 4096, isSecret: true) else {
            return nil
        }
        defer { SecretMemory.wipe(&bytes) }
        guard bytes.count == 32 else {
            throw FileError(
                path, "invalid key size: \(bytes.count) bytes, expected 32", fix: backupRestoreAdvice(paths))
        }
        return SecretBytes(copying: bytes)
    }

    private static func filePath(of part: IssuerKeyMaterial.KeyMaterialPart, _ paths: MeshPaths) -> String {
        switch part {
        case .issuerKey: paths.issuerKeyFile
        case .issuerCertificate: paths.issuerCertificateFile
        case .rootKey: paths.rootKeyFile
        }
    }

    private static func missingFileError(_ path: String, _ paths: MeshPaths) -> FileError {
        FileError(path, "missing", fix: backupRestoreAdvice(paths))
    }

    private static func backupRestoreAdvice(_ paths: MeshPaths) -> String {
        "restore it from a backup, or move \(paths.trustDirectory) and \(paths.issuerDirectory) away to"
            + " create a new trust domain"
    }
}

extension SecretBytes {
    fileprivate var bytes: [UInt8] { withUnsafeBytes { Array($0) } }
}
