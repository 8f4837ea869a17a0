// Defines the health and readiness checks of a running instance and evaluates their results, both for the whole workload and for
// each program that has its own checks.

import Orders
import Primitives
import Workloads

extension InstanceSupervisor {
    /// A kind of check on a running program.
    package enum CheckKind: Hashable, Sendable {
        case health
        case readiness
        /// The health and readiness checks of one named program of a multi-program workload.
        case healthOf(String)
        case readinessOf(String)

        var isReadiness: Bool {
            switch self {
            case .readiness, .readinessOf: true
            case .health, .healthOf: false
            }
        }

        /// The name of the checked program, for messages; empty if the check is for the whole workload.
        var program: String {
            switch self {
            case .health, .readiness: ""
            case .healthOf(let name), .readinessOf(let name): name
            }
        }
    }
}

extension WorkloadSpec {
    /// The checks to run, in order.
    var configuredChecks: [(question: InstanceSupervisor.CheckKind, check: HealthCheck)] {
        var found: [(InstanceSupervisor.CheckKind, HealthCheck?)] = [
            (.health, health), (.readiness, readiness?.check),
        ]
        for check in checks {
            found.append((.healthOf(check.program), check.health))
            found.append((.readinessOf(check.program), readiness == nil ? nil : check.readiness))
        }
        return found.compactMap { question, check in check.map { (question, $0) } }
    }

    func makeHealthTrackers(at now: MonotonicTime) -> [InstanceSupervisor.CheckKind: HealthTracker] {
        Dictionary(
            uniqueKeysWithValues: configuredChecks.map { ($0.question, HealthTracker($0.check, at: now)) })
    }
}

extension InstanceSupervisor.SupervisedInstance {
    package var health: HealthTracker? { watches[.health] }
    package var readiness: HealthTracker? { watches[.readiness] }

    /// Whether the instance is ready to receive connections, according to its readiness checks.
    package var isReady: Bool {
        func reportsHealthy(_ watch: HealthTracker?) -> Bool { watch?.health.state == .healthy }
        switch spec.readiness {
        case nil: return true
        case .healthy?, .check?: if !reportsHealthy(readiness ?? health) { return false }
        case .programs?: break
        }
        return watches.allSatisfy { question, watch in
            if case .readinessOf = question { reportsHealthy(watch) } else { true }
        }
    }

    /// The worst health among the workload and its programs; nil if none of their checks is active. The readiness check of the
    /// whole workload doesn't count.
    package var overallHealth: ManagedWorkload.Health? {
        var worst = health?.health
        for check in spec.checks {
            let watch = watches[.healthOf(check.program)] ?? watches[.readinessOf(check.program)]
            guard var other = watch?.health else { continue }
            if !other.reason.isEmpty { other.reason = "\(check.program): \(other.reason)" }
            let order: [ManagedWorkload.Health.State] = [.healthy, .starting, .unhealthy]
            func severityRank(_ health: ManagedWorkload.Health?) -> Int {
                health.flatMap { order.firstIndex(of: $0.state) } ?? -1
            }
            if severityRank(other) > severityRank(worst) { worst = other }
        }
        return worst
    }
}
