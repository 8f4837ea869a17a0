// Limits the agent's concurrent requests from other hosts. Each kind of request has its own slots, so that streams can't crowd
// out a copy or a shell.
//
// A slot is a lock on one byte of a file that the agent's processes inherit. The kernel releases it when its process exits.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Inspection

package struct AgentRequestLimiter {
    enum RequestKind: CaseIterable {
        /// Requests for volume copies and moves, backups, certificates and upgrades, and queries that have a single response.
        case work
        /// `mesh exec` and `mesh run`.
        case program
        /// Streamed logs, flows and statistics.
        case stream

        var maximum: Int {
            switch self {
            case .work, .program: 128
            case .stream: 768
            }
        }

        fileprivate var title: String {
            switch self {
            case .work: "requests"
            case .program: "mesh exec and mesh run sessions"
            case .stream: "streams (such as followed logs)"
            }
        }
    }

    /// The maximum number of connections: the sum of the limits for all kinds of request, plus 128 for connections that haven't
    /// sent their request yet or are being refused.
    static let connectionsMaximum: Int = RequestKind.allCases.reduce(128) { $0 + $1.maximum }

    private let file: Int32 = mesh_memory_file("request slots")

    package init() {}

    /// Counts this process against the limit on concurrent requests of `kind`, until the process exits. Throws if the limit is reached.
    func acquireSlotUntilExit(for kind: RequestKind) throws(CommandError) {
        let first: Int = RequestKind.allCases.prefix { $0 != kind }.reduce(0) { $0 + $1.maximum }
        for place in first..<first + kind.maximum {
            var lock = flock()
            (lock.l_type, lock.l_whence, lock.l_start, lock.l_len) = (
                Int16(F_WRLCK), Int16(SEEK_SET), off_t(place), 1
            )
            guard fcntl(file, F_SETLK, &lock) == 0 else { continue }
            // Lower the priority of streams, because hundreds of them may poll for new lines many times a second.
            if kind == .stream { setpriority(__priority_which_t(PRIO_PROCESS.rawValue), 0, 19) }
            return
        }
        throw CommandError(
            "the host is at its limit of \(kind.maximum) \(kind.title) from other hosts",
            fix: "stop some of them, and try again")
    }
}

extension HostToHostQuery {
    var slot: AgentRequestLimiter.RequestKind {
        switch kind {
        case .exec, .run: .program
        case .watch: .stream
        case .logs: (try? LogSelection(details))?.follows == true ? .stream : .work
        case .top: details["milliseconds"].integer == nil ? .work : .stream
        case .flows, .endedFlows, .refusals, .edges, .status, .ends, .ports, .ownFiles, .processes, .runs,
            .discard,
            .upgrade:
            .work
        }
    }
}
