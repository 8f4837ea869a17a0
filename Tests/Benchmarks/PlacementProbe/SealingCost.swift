import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Workloads

/// The work that sealing adds to one `mesh apply`, for Tests/Benchmarks/sealed.
enum SealingCost {
    /// Prints a line for each round: the microseconds of processor time on the host that applies, and on another one. Each
    /// round begins with new runners, which have agreed on no keys yet.
    static func run(rounds: Int, hosts: Int, workloads: Int) throws {
        func random() -> [UInt8] { (0..<32).map { _ in UInt8.random(in: 0...255) } }
        let root = SigningKeyPair(seed: random())
        let signer = SigningKeyPair(seed: random())
        let now = WallTime(seconds: Int64(time(nil)))
        let bundle = try IssuerKeyMaterial.makeLocalTrustBundle(rootKey: root, at: now)
        let trust = DeploymentOrderVerifier(bundle: bundle, revoked: [])
        let certificate = try CertificateContents(
            operating: .placement, in: bundle.trustDomain, key: signer.publicKey, names: [.everything],
            on: nil,
            at: now, for: .seconds(600), serial: 1
        ).signed(by: root)
        var keys: [[DeploymentDecryptionKey]] = try (0..<hosts).map { number in
            let key = SigningKeyPair(seed: random())
            let host = HostRegistry.RegisteredHost(
                name: "h\(number)", key: key.publicKey, names: [.everything], joined: now)
            return [
                DeploymentDecryptionKey(
                    key,
                    try host.makeIssuerCertificate(
                        trustDomain: bundle.trustDomain, signedBy: root, at: now, serial: 1))!
            ]
        }
        keys[0].append(DeploymentDecryptionKey(signer, certificate)!)
        let orders: [(key: String, bytes: [UInt8])] = try (0..<workloads).map { number in
            let name = try WorkloadName(namespace: "default", name: "w\(number)")
            let spec = WorkloadSpec(
                workload: name, configuration: [UInt8](repeating: 32, count: 4_096), source: "",
                directory: "/")
            let order = PlacementOrder(
                domain: bundle.id, issuedAt: now, subject: .run(spec, isStopped: false, turn: 0))
            return (order.key, order.signed(by: signer, certificate: certificate))
        }
        for _ in 0..<rounds {
            var all = keys.map { _ in DeploymentOrderEncryptor(seed: random()) }
            for host in all.indices {
                all[host].updateKeysAndTrust(keys[host], trust, at: now)
                for (key, value) in all[host].takeUnpublishedOwnKeyRecords() {
                    for hearer in 0...min(host, 1) {
                        all[hearer].receiveReaderKeyRecord(value, under: key, at: now)
                    }
                }
            }
            var values: [[UInt8]] = []
            let durations: [Int] = [0, 1].map { host in
                let begin = clock()
                if host == 0 {
                    values = orders.map { all[0].encryptDeploymentOrderIfPossible($0.bytes, under: $0.key) }
                }
                for (order, value) in zip(orders, values) {
                    precondition(
                        all[host].decryptAndTrackStoreValue(value, under: order.key) == order.bytes,
                        "a seal doesn't open")
                    _ = all[host].takeStoreKeysDueForReencryption(
                        localOrder: { _ in order.bytes }, hostGoesFirst: { _ in false },
                        at: MonotonicTime(nanoseconds: 1))
                }
                return clock() - begin
            }
            print(durations[0], durations[1])
        }
    }
}
