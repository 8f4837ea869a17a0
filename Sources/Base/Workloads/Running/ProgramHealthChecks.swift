// The health and readiness checks of one program in a workload that has several. Performs no I/O.

import Primitives

package struct ProgramHealthChecks: Hashable, Sendable {
    package var program: String
    /// The program's health check. If it fails and its `restarts` is true, only this program is restarted.
    package var health: HealthCheck?
    /// The program's readiness check. Callers can reach the workload while the readiness checks of all its programs pass.
    package var readiness: HealthCheck?

    package init(program: String, health: HealthCheck?, readiness: HealthCheck?) {
        self.program = program
        self.health = health
        self.readiness = readiness
    }

    /// Takes the checks from a program's config. Returns nil if it has none.
    package init?(_ program: WorkloadProgram) {
        guard program.health != nil || program.readiness != nil else { return nil }
        func checkTargetingProgramImage(_ check: HealthCheck?) -> HealthCheck? {
            guard var check else { return nil }
            // Run a check command in the program's own image, if it has one.
            if program.hasImage, case .command = check.test { check.program = check.program ?? program.name }
            return check
        }
        self.init(
            program: program.name, health: checkTargetingProgramImage(program.health),
            readiness: checkTargetingProgramImage(program.readiness))
    }

    package var item: CBOR {
        .array([.text(program), health?.item ?? .null, readiness?.item ?? .null])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "checks of a program", atLeast: 3)
        program = try fields.text(0)
        health = try fields.optionalValue(1, as: HealthCheck.init)
        readiness = try fields.optionalValue(2, as: HealthCheck.init)
    }
}

extension WorkloadConfiguration {
    /// Whether the workload has a health check, or any of its programs has a health or readiness check.
    package var hasChecks: Bool {
        health != nil || programs.contains { $0.health != nil || $0.readiness != nil }
    }
}
