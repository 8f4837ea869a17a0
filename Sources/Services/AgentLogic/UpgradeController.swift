// Decides the steps of one host's upgrade, and of its rollback.
//
// Theory of operation
//
//   save the current release ─► dependencies ─► trial ─► install ─► trial ─► node ─► each sidecar ─► runner
//   └───────── a failure leaves mesh unchanged ─────┘   └────────── a failure rolls back ───────────────┘
//
//   A trial is a test run of the executables. The rollback continues even after one of its steps has failed, so that as much as
//   possible is running again. The rollback restores the executables before the package, because apt's lock may be held for
//   minutes, while a lease (an expiring permission to run) lasts seconds.

package struct UpgradeController<Failure: Error> {
    package enum Daemon: Sendable, CaseIterable { case node, runner }

    package enum UpgradeStep: Hashable, Sendable {
        case keepFormer
        case addDependencies
        /// Test-runs the new executables in the directory where they were unpacked, isolated from the host's workloads.
        case tryNext
        /// Test-runs the previous release's executables, as `tryNext` does for the new ones. If both fail, the failure says
        /// nothing about the new release.
        case tryFormer
        case install
        case tryInstalled
        /// Finds mesh's processes that are running other executables than the installed ones.
        case survey
        case restart(Daemon)
        /// Replaces an outdated sidecar. The number is its index in the list that the last `survey` step found.
        case replaceSidecar(Int)
        case restoreExecutables
        /// Starts the daemon unless it is running.
        case start(Daemon)
        /// Kills a sidecar of the new release that hangs at startup, so that the previous release's sidecar can start.
        case reviveSidecar(Int)
        case restorePackage
    }

    package struct OutdatedDaemonsAndSidecars: Sendable {
        let outdated: Set<Daemon>
        let leads: [Bool]

        /// - Parameter leads: one flag for each outdated sidecar, in the order in which they are replaced. A flag is true if that
        ///   sidecar is the leader of a strongly consistent state.
        package init(outdated: Set<Daemon>, leads: [Bool]) {
            self.outdated = outdated
            self.leads = leads
        }
    }

    package enum StepOutcome {
        case done
        case surveyed(OutdatedDaemonsAndSidecars)
        case failed(Failure)
    }

    package enum UpgradeResult {
        case upgraded(leadersLeft: Int)
        case unchanged(Failure)
        case wentBack(Failure)
        case stuck(Failure, onTheWayBack: Failure)
    }

    package enum UpgradeSourceKind: Sendable { case installed, executables, package }

    private let source: UpgradeSourceKind
    private let running: [Daemon]
    private let takesLeaders: Bool
    private var steps: [UpgradeStep] = [.keepFormer]
    /// The result of the upgrade if no further step fails.
    package private(set) var end = UpgradeResult.upgraded(leadersLeft: 0)

    /// - Parameter running: the daemons that were running before the upgrade. These daemons must also be running afterwards.
    package init(source: UpgradeSourceKind, running: Set<Daemon>, takesLeaders: Bool) {
        self.source = source
        self.running = Daemon.allCases.filter(running.contains)
        self.takesLeaders = takesLeaders
        if source == .package { steps.append(.addDependencies) }
        steps += source == .installed ? [] : [.tryNext, .install]
        // Ensure that the daemons run, because the package of an earlier release restarts the daemons without checking that they
        // started.
        steps += [.tryInstalled] + self.running.map(UpgradeStep.start) + [.survey]
    }

    /// The current step; nil once the upgrade is over.
    package var step: UpgradeStep? { steps.first }

    package var isRollingBack: Bool {
        switch end {
        case .upgraded, .unchanged: false
        case .wentBack, .stuck: true
        }
    }

    /// Records the outcome of the current step, and advances to the next.
    package mutating func finishCurrentStep(with outcome: StepOutcome) {
        guard let step else { return }
        steps.removeFirst()
        switch outcome {
        case .done: if step == .tryFormer { steps = [] }
        case .surveyed(let survey): steps = planStepsToReplaceProcesses(in: survey) + steps
        case .failed(let failure): handleFailure(step, failure)
        }
    }

    private mutating func planStepsToReplaceProcesses(in survey: OutdatedDaemonsAndSidecars) -> [UpgradeStep]
    {
        let due: [Int] = survey.leads.indices.filter { takesLeaders || isRollingBack || !survey.leads[$0] }
        if !isRollingBack { end = .upgraded(leadersLeft: survey.leads.count - due.count) }
        let restarts = { (daemon: Daemon) -> [UpgradeStep] in
            survey.outdated.contains(daemon) ? [.restart(daemon)] : []
        }
        return restarts(.node) + due.map(UpgradeStep.replaceSidecar) + restarts(.runner)
    }

    private mutating func handleFailure(_ step: UpgradeStep, _ failure: Failure) {
        switch (end, step) {
        case (.stuck, _): break
        case (.wentBack(let first), _): end = .stuck(first, onTheWayBack: failure)
        case (_, .keepFormer), (_, .addDependencies): (end, steps) = (.unchanged(failure), [])
        case (_, .tryNext): (end, steps) = (.unchanged(failure), [.tryFormer] + steps)
        case (_, .tryFormer): end = .upgraded(leadersLeft: 0)
        default:
            end = .wentBack(failure)
            steps = [.restoreExecutables] + running.map(UpgradeStep.start)
            if case .replaceSidecar(let index) = step { steps.append(.reviveSidecar(index)) }
            steps += [.survey, .restorePackage]
        }
    }
}
