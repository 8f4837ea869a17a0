// The health and readiness checks that are in progress.

import Glibc
import Primitives
import Workloads

final class RunningHealthChecks {
    struct CheckKey: Hashable {
        let slot: Slot
        let question: InstanceSupervisor.CheckKind
    }

    private let poller: EventPoller
    private var checks: [CheckKey: (check: RunningHealthCheck, tokens: [UInt64])] = [:]

    init(poller: EventPoller) {
        self.poller = poller
    }

    func add(_ check: RunningHealthCheck, as name: CheckKey) {
        let tokens = [check.connection, check.output].map { poller.watch($0, as: .check(name)) }
        checks[name] = (check, tokens)
    }

    /// Reads a check's output. Once the check has finished, removes it and returns its result.
    func pollCheckResult(_ name: CheckKey) -> (process: pid_t, answer: HealthTracker.HealthCheckResult)? {
        guard let (known, tokens) = checks[name] else { return nil }
        var check = known
        if !check.readOutput() { poller.unwatch(check.output, tokens[1]) }
        let answer = check.pollResult()
        checks[name] = (check, tokens)
        guard let answer else { return nil }
        remove(name)
        return (check.process, answer)
    }

    func remove(_ name: CheckKey) {
        guard let (check, tokens) = checks.removeValue(forKey: name) else { return }
        for token in tokens { poller.removeToken(token) }
        check.killAndClose()
    }

    func removeAll(of slot: Slot) {
        for name in checks.keys where name.slot == slot { remove(name) }
    }

    func reassignChecks(from slot: Slot, to other: Slot) {
        for case (let token, .check(let name)) in poller.sources where name.slot == slot {
            let moved = CheckKey(slot: other, question: name.question)
            poller.replaceSource(of: token, with: .check(moved))
            if let check = checks.removeValue(forKey: name) { checks[moved] = check }
        }
    }
}
