import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PolicyBeacon: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "beacon",
        abstract: "Sign and send the beacons required by a policy's freshness setting.",
        discussion: """
            Sends a beacon every few seconds, until interrupted or until --count is reached. If beacons stop \
            for all keys listed in the policy, all traffic in the domain stops within the 30 s lease. Keep \
            this command running; for redundancy, run it on two hosts with two keys.

            Exit codes: 0 the requested number of beacons was sent; 1 no key, or the node rejected the \
            beacons.
            """)

    @Option(help: "File with the 32-byte signing key (default: this host's policy key).")
    var key: String?

    @Option(help: "Seconds between beacons.") var every: UInt64 = 10
    @Option(help: "Exit after this many beacons.") var count: UInt64?
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...20).contains(every) else {
            throw ValidationError(
                "--every \(every) is out of range; use 1 to 20, since a beacon expires after 30 s")
        }
    }

    func run() throws {
        let paths = options.directories.paths
        guard let files = try StoredTrustState(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet", fix: "the first launch creates one"
            )
        }
        let signer = SigningKeyPair(seed: try KeyFiles.readKey(key ?? paths.policyKeyFile))
        try requireKeyInPolicy(signer.publicKey, paths)
        var sent: UInt64 = 0
        var link = try NodePolicyUploader(paths)
        while true {
            let beacon = FreshnessBeacon.signedBeaconBytes(
                of: files.bundle.id, at: WallTime.current(), by: signer)
            var isTaken = try link?.sendFreshnessBeacon(beacon) ?? false
            if !isTaken {
                link = try NodePolicyUploader(paths)
                isTaken = try link?.sendFreshnessBeacon(beacon) ?? false
            }
            // Keep looping even if no `mesh-node` process accepted the signed policy heartbeat. That process may have exited, and
            // its replacement needs heartbeats too.
            if isTaken { sent += 1 }
            try printProgress(sentCount: sent, wasAcceptedByNode: isTaken)
            if let count, sent >= count { return }
            sleep(UInt32(isTaken ? every : 1))
        }
    }

    /// Throws if the current policy doesn't list `key` under `freshness`, because policy heartbeats signed with that key would
    /// have no effect.
    private func requireKeyInPolicy(_ key: SigningPublicKey, _ paths: MeshPaths) throws(CommandError) {
        guard let policy = try StoredPolicyReader.currentPolicy(paths) else { return }
        guard policy.document.freshnessKeys.contains(key) else {
            throw CommandError(
                "the current policy doesn't list the key \(key.keyID.hex) in freshness, "
                    + "so beacons signed with that key would have no effect",
                fix: "add freshness: {keys: [self]} to the policy, and apply it")
        }
    }

    private func printProgress(sentCount sent: UInt64, wasAcceptedByNode isTaken: Bool) throws {
        if options.json {
            let facts = JSON.object([
                "sent": .number("\(sent)"), "taken": .bool(isTaken),
                "time": .text(WallTime.rfc3339(seconds: WallTime.currentSeconds())),
            ])
            try StandardOutput.write(Array("\(facts)\n".utf8))
        } else if !isTaken {
            StandardError.write(
                "mesh: cannot tell the sidecars that their policy is still valid, because mesh-node isn't "
                    + "running here; retrying in \(every) s\n"
            )
        } else if sent == 1 {
            let text: String =
                "told the sidecars that their policy is still valid; repeating every \(every) s. They block "
                + "traffic if these messages stop\n"
            try StandardOutput.write(Array(text.utf8))
        }
    }
}
