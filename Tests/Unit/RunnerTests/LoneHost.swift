// A placer and a supervisor as the runner joins them on a host alone, with processes and time of the test's own.

import Identity
import Orders
import Placement
import Primitives
import Workloads

@testable import Runner

struct LoneHost {
    private(set) var now = InstanceSupervisorTests.begin
    var supervisor = InstanceSupervisor()
    private(set) var placer = HostPlacer(host: "a", begun: 1)
    private var specs: [WorkloadName: WorkloadSpec] = [:]
    private var lastProcess: Int32 = 0
    /// Workloads whose checks fail.
    var ill: Set<String> = []

    static func spec(_ name: String, needs: [String] = [], instances: UInt64 = 1) throws -> WorkloadSpec {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "default", name: name), configuration: [1],
            source: "/a.yaml", directory: "/")
        spec.needs = try needs.map { try ConfigurationGrammar.parseStartDependency($0, namespace: "default") }
        spec.placement.count = .number(instances)
        return spec
    }

    mutating func apply(_ applied: WorkloadSpec...) {
        for spec in applied {
            specs[spec.workload] = spec
            var placed = SchedulingSpec(
                workload: spec.workload, version: spec.versionHash(restartCount: 0), placement: spec.placement
            )
            placed.needs = spec.needs
            placer.updateSpec(placed, wasAppliedHere: true)
        }
        run(for: .milliseconds(0))
    }

    /// Programs begin at once, and end when they are asked to.
    mutating func run(for duration: MonotonicTime.Duration) {
        let end = now + duration
        repeat {
            for _ in 0..<4 { settle() }
            now = min(end, now + .milliseconds(50))
        } while now < end
        for _ in 0..<4 { settle() }
    }

    mutating func end(_ slot: Slot, _ end: LauncherExitResult) {
        carryOut(supervisor.recordExit(slot, end, at: now))
        run(for: .milliseconds(0))
    }

    /// The first byte of the config of each instance that runs.
    func running(_ spec: WorkloadSpec) -> [UInt8] {
        supervisor.instances(of: spec.workload).filter(\.isRunning).map { $0.spec.configuration[0] }
    }

    func progress(_ spec: WorkloadSpec) -> RolloutProgress {
        placer.rolloutProgress(of: spec.workload, in: .host)
    }

    private mutating func settle() {
        for order in placer.decidePlacement(
            localInstances: supervisor.makeInstanceStateReport(in: .host, at: now).all,
            localState: HostPlacer.LocalHostState(), at: now)
        {
            switch order {
            case .start(let slot, let epoch, let version):
                guard let spec = specs[slot.workload] else { continue }
                let placement = InstanceSupervisor.PlacementDecision(.host, epoch: epoch, version: version)
                carryOut(supervisor.ensureRunning(spec, as: slot.number, by: placement, at: now))
            case .end(let slot, _): carryOut(supervisor.stopAndRemoveInstance(slot, at: now))
            }
        }
        supervisor.held = placer.held
        carryOut(supervisor.dueActions(at: now))
    }

    private mutating func carryOut(_ orders: [InstanceSupervisor.Action]) {
        for order in orders {
            switch order {
            case .start(let slot):
                lastProcess += 1
                supervisor.recordStart(slot, process: lastProcess, at: now)
                supervisor.begun[lastProcess] = now
            case .signal(let slot, _, _): carryOut(supervisor.recordExit(slot, .killed(signal: 15), at: now))
            case .check(let slot, let process, let question):
                let isIll = ill.contains(slot.description) || ill.contains(slot.workload.name)
                carryOut(
                    supervisor.recordCheckResult(
                        slot, process: process, of: question, isIll ? .ill("no") : .well, at: now))
            case .remove, .abandonCheck, .tell, .end: continue
            }
        }
    }
}
