// The files of a new host: its programs, and its keys in the domain.

import Glibc
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

/// The trust domain of every history. Each host is a manager.
enum DomainKeys {
    private static let start = WallTime(seconds: Int64(DomainWorld.firstSecond - 3_600))
    private static let rootKey = SigningKeyPair(seed: [UInt8](repeating: 1, count: 32))
    private static let operatorSeed: [UInt8] = [UInt8](repeating: 2, count: 32)
    static let operatorKey = SigningKeyPair(seed: operatorSeed)
    static let bundle: TrustBundle = try! TrustBundle(
        firstOf: "world", roots: [certificate(.root, nil, rootKey, names: [])])
    static let operatorCertificate: Certificate = try! CertificateContents(
        operating: .placement, in: "world", key: operatorKey.publicKey, names: [.everything], on: nil,
        at: start,
        for: .seconds(30 * 86_400), serial: 2
    ).signed(by: rootKey)

    static func issuerSeed(of index: Int, joins: Int) -> [UInt8] {
        [UInt8](repeating: UInt8(10 + index), count: 31) + [UInt8(joins)]
    }

    /// The files of a host, by their paths.
    static func files(of index: Int, joins: Int, names: [IdentityPattern]) -> [String: [UInt8]] {
        let paths: MeshPaths = DomainWorld.paths
        let seed: [UInt8] = issuerSeed(of: index, joins: joins)
        let issuer: Certificate = certificate(
            .issuer, .host("h\(index)"), SigningKeyPair(seed: seed), names: names)
        return [
            paths.trustBundleFile: bundle.encoded, paths.issuerKeyFile: seed,
            paths.issuerCertificateFile: issuer.encoded, paths.placementKeyFile: operatorSeed,
            paths.placementCertificateFile: operatorCertificate.encoded,
            "/usr/local/bin/mesh": [], "/usr/local/bin/mesh-launch": [], "/usr/local/bin/mesh-runner": [],
            "/usr/bin/restic": [], "\(paths.managedDirectory)/mesh/images-h\(index)/output": [],
        ]
    }

    private static func certificate(
        _ kind: CertificateContents.Kind, _ subject: SPIFFEIdentity.Subject?, _ key: SigningKeyPair,
        names: [IdentityPattern]
    ) -> Certificate {
        var contents = CertificateContents(
            kind: kind, trustDomain: "world", subject: subject, signingKey: key.publicKey,
            notBefore: start - .seconds(86_400), notAfter: start + .seconds(60 * 86_400), serial: 1)
        contents.names = names
        return try! contents.signed(by: rootKey)
    }
}

extension DomainWorld {
    func makeInode(_ mode: mode_t, content: [UInt8] = []) -> Inode {
        Inode(number: UInt64(nextNumber()), mode: mode, content: content, at: readWallClock())
    }

    func makeDisk() -> SimulatedDisk { SimulatedDisk(root: makeInode(S_IFDIR | 0o700)) }

    func installHost(_ index: Int, joins: Int = 0, machine: UInt64) -> MachineDisks {
        let system: SimulatedDisk = makeDisk()
        let root = DiskPlace(disk: system, inode: system.root)
        installKeys(of: index, joins: joins, in: root)
        put(Array("\(machine)".utf8), at: DomainWorld.paths.machineIDFile, in: root)
        for path in [DomainWorld.paths.volumesDirectory, DomainWorld.paths.runtime, "/backups"] {
            put(nil, at: path, in: root)
        }
        if scenario.hasBind { installCheckout(in: root) }
        if scenario.sync.isEnabled { put([], at: "/dev/fuse", in: root) }
        if scenario.script != nil { installImage(in: root) }
        return MachineDisks(system: system, data: makeDisk(), machine: machine)
    }

    /// A runner replaces an instance by a changed version only if it has the image. Only scripts change a project's file.
    private func installImage(in root: DiskPlace) {
        let name: ContainerImageName = try! ContainerImageName(parsing: "app")
        let image = StoredImage(name: name.shortName, digest: "sha256:" + String(repeating: "0", count: 64))
        put(image.encoded(), at: DomainWorld.paths.imageMetadataFile(name), in: root)
    }

    func installKeys(of index: Int, joins: Int, in root: DiskPlace) {
        var files: [String: [UInt8]] = DomainKeys.files(of: index, joins: joins, names: invitation(of: index))
        var known = KnownHosts(domain: DomainKeys.bundle.id)
        for other in 0..<scenario.hosts {
            _ = known.recordHostSeen(knownHost(other, joins: other == index ? joins : 0))
        }
        files[DomainWorld.paths.knownHostsFile] = known.encoded()
        for (path, bytes) in files.sorted(by: { $0.key < $1.key }) { put(bytes, at: path, in: root) }
    }

    /// The workloads that a host may run.
    private func invitation(of index: Int) -> [IdentityPattern] {
        guard scenario.uninvited.contains(index) else { return [.everything] }
        return [.meshOwn, IdentityPattern(namespace: .exactly("other"), name: .any)]
    }

    /// A host as the nodes know it.
    func knownHost(_ index: Int, joins: Int) -> KnownHost {
        let key = SigningKeyPair(seed: DomainKeys.issuerSeed(of: index, joins: joins))
        var host = KnownHost(name: "h\(index)", issuerKeyID: key.publicKey.keyID, at: WallTime(seconds: 1))
        (host.names, host.readsSealedOrders) = (invitation(of: index), true)
        return host
    }

    /// Writes and syncs a file, or makes a directory for nil.
    @discardableResult
    func put(_ bytes: [UInt8]?, at path: String, in top: DiskPlace) -> DiskPlace {
        var inode: Inode = top.inode
        let names: [String] = path.split(separator: "/").map(String.init)
        for (index, name) in names.enumerated() {
            let isFile: Bool = bytes != nil && index == names.count - 1
            let next: Inode = inode[name] ?? makeInode(isFile ? S_IFREG | 0o600 : S_IFDIR | 0o700)
            if inode[name] == nil { top.disk.apply([(inode, name, next)], at: readWallClock()) }
            inode = next
        }
        if let bytes { inode.current.content = bytes }
        top.disk.sync(inode)
        return DiskPlace(disk: top.disk, inode: inode)
    }
}
