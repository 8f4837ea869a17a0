// How a runner finds out whether one of several programs does its work, and whether callers are to find the workload. Pure.

import Primitives

package struct ProgramChecks: Hashable, Sendable {
    package var program: String
    /// Where it fails, that program alone is started again.
    package var health: HealthCheck?
    /// Callers find the workload while those of all its programs are well.
    package var readiness: HealthCheck?

    package init(program: String, health: HealthCheck?, readiness: HealthCheck?) {
        self.program = program
        self.health = health
        self.readiness = readiness
    }

    /// As its config has it; nil where nothing is asked of it.
    package init?(_ program: WorkloadProgram) {
        guard program.health != nil || program.readiness != nil else { return nil }
        func own(_ check: HealthCheck?) -> HealthCheck? {
            guard var check else { return nil }
            // Commands are run in its files, where it has some of its own.
            if program.hasImage, case .command = check.test { check.program = check.program ?? program.name }
            return check
        }
        self.init(
            program: program.name, health: own(program.health), readiness: own(program.readiness))
    }

    package var item: CBOR {
        .array([.text(program), health?.item ?? .null, readiness?.item ?? .null])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "checks of a program", atLeast: 3)
        program = try fields.text(0)
        health = try fields.unlessNull(1, as: HealthCheck.init)
        readiness = try fields.unlessNull(2, as: HealthCheck.init)
    }
}

extension WorkloadConfiguration {
    /// Whether anybody asks how it is.
    package var isChecked: Bool {
        health != nil || programs.contains { $0.health != nil || $0.readiness != nil }
    }
}
