// New binds whose paths the applying host lacks. One that another host has is that host's, and one that no host has is made here.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import SystemIO
import Workloads

struct MissingPaths {
    /// The agent of a host that has just joined may take so long to begin.
    private static let timeoutMilliseconds = 10_000

    private let view: VolumeView
    private let paths: MeshPaths
    private let asked: [String]
    /// Nil until the hosts have been asked.
    private var owners: [String: [String]]?
    private var hasUnknown = false

    /// - Parameter asked: all paths that may be looked up, so that each host is asked once.
    init(_ asked: [String], _ view: VolumeView, _ paths: MeshPaths) {
        self.asked = asked
        self.view = view
        self.paths = paths
    }

    /// The other hosts that have a path; nil where none that answers has it, and one doesn't answer.
    mutating func hosts(with path: String) -> [String]? {
        if owners == nil { ask() }
        return owners?[path] ?? (hasUnknown ? nil : [])
    }

    /// Whether all hosts were asked for the path, and none has it.
    func isNowhere(_ path: String) -> Bool { owners != nil && owners?[path] == nil && !hasUnknown }

    private mutating func ask() {
        owners = [:]
        let deadline: Int = monotonicMilliseconds() + MissingPaths.timeoutMilliseconds
        for host in view.hosts where host.hostStatus.host != view.list.host {
            let name: String = host.hostStatus.host
            guard host.isAlive, host.hostStatus.details.lineages != nil,
                let found = answer(of: name, until: deadline)
            else {
                hasUnknown = true
                continue
            }
            for (path, exists) in zip(asked, found) where exists == 1 {
                owners?[path, default: []].append(name)
            }
        }
    }

    private func answer(of host: String, until deadline: Int) -> [UInt8]? {
        repeat {
            if case .bytes(let found)? = try? HostLink(to: host, paths).ask(.findPaths(asked)) {
                return found
            }
            usleep(300_000)
        } while monotonicMilliseconds() < deadline
        return nil
    }
}
