// Tests which hosts of linked pools accept connections from this host.
//
// A probe is the first handshake message between two pools' nodes. Only a host with the link's key answers it, so another machine
// at the same private address doesn't count. The handshake is never completed.

import Glibc
import HostClient
import Identity
import Primitives
import SidecarProtocol
import SystemIO

enum PoolReachability {
    private struct Target {
        let link: PoolLinkID
        /// The host that has announced the endpoint, or nil for an address from the link's token.
        let host: String?
        let endpoint: Endpoint
        let message: [UInt8]
    }

    private struct Probe {
        let target: Target
        let socket: Int32
        let deadline: Int
        var hasSent: Bool = false
    }

    private static let parallelProbes: Int = 256
    private static let timeoutMilliseconds: Int = 2_000

    /// Returns the number of each pool's hosts that answer.
    static func countReachableHosts(of records: [PoolRecord]) -> [PoolLinkID: Int] {
        guard !records.isEmpty, let secret = try? KeyFiles.randomKey() else { return [:] }
        let own: [IPAddress] = HostEndpoints.localAddresses(port: 1).compactMap {
            if case .endpoint(let endpoint) = $0 { endpoint.address } else { nil }
        }
        let ephemeral: X25519PublicKey = X25519KeyPair(secret: secret).publicKey
        let answered: [Target] = probe(records.flatMap { targets(of: $0, ownAddresses: own, ephemeral) })
        // An address from the token belongs to an unknown host, which may be among those that are already counted.
        return Dictionary(grouping: answered, by: \.link).mapValues {
            max(1, Set($0.compactMap(\.host)).count)
        }
    }

    private static func targets(
        of record: PoolRecord, ownAddresses: [IPAddress], _ ephemeral: X25519PublicKey
    )
        -> [Target]
    {
        let announced: [(String?, Endpoint)] = record.hosts.values.flatMap { host in
            host.endpoints.filter { record.link.mayDial($0.address, ownAddresses: ownAddresses) }
                .map { (host.name, $0) }
        }
        let seeds: [(String?, Endpoint)] = record.anchor.seeds.flatMap(ParallelJoinConnector.endpoints)
            .compactMap { $0 }.filter { record.link.mayDial($0.address, ownAddresses: ownAddresses) }.map {
                (nil, $0)
            }
        let message: [UInt8] = NodeSession.PoolHandshake(record).probe(ephemeral: ephemeral)
        return (announced + seeds.filter { seed in !announced.contains { $0.1 == seed.1 } }).map {
            Target(link: record.link.id, host: $0, endpoint: $1, message: message)
        }
    }

    private static func probe(_ targets: [Target]) -> [Target] {
        var waiting: ArraySlice<Target> = targets[...]
        var (probes, answered): ([Probe], [Target]) = ([], [])
        while !waiting.isEmpty || !probes.isEmpty {
            let now: Int = MonotonicTime.millisecondsExcludingSuspend()
            while probes.count < parallelProbes, let target = waiting.popFirst() {
                guard let socket = Socket.makeConnected(to: target.endpoint, isBlocking: false) else {
                    continue
                }
                probes.append(Probe(target: target, socket: socket, deadline: now + timeoutMilliseconds))
            }
            var sources: [Poll.Source] = probes.map { $0.hasSent ? .input($0.socket) : .output($0.socket) }
            Poll.wait(for: &sources, milliseconds: probes.isEmpty ? 0 : 50)
            probes = zip(probes, sources).compactMap { probe, source in
                if !source.isReady, now < probe.deadline { return probe }
                if source.isReady, !probe.hasSent, Socket.send(probe.target.message, to: probe.socket) {
                    return Probe(
                        target: probe.target, socket: probe.socket, deadline: probe.deadline, hasSent: true)
                }
                if probe.hasSent, isHandshakeAnswer(Socket.receive(from: probe.socket) ?? []) {
                    answered.append(probe.target)
                }
                close(probe.socket)
                return nil
            }
        }
        return answered
    }

    /// Returns whether the bytes begin a length-prefixed message, as opposed to the banner or error of another kind of server.
    private static func isHandshakeAnswer(_ bytes: [UInt8]) -> Bool {
        guard bytes.count > 2 else { return false }
        let length: Int = Int(bytes[0]) << 8 | Int(bytes[1])
        return length >= bytes.count - 2 && length <= 16_384
    }
}
