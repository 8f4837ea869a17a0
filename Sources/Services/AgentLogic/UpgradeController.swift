// Decides the steps of one host's upgrade, and of its way back.
//
// Theory of operation
//
//   keep the former release ─► dependencies ─► trial ─► install ─► trial ─► node ─► each sidecar ─► runner
//   └────────────── a failure changes nothing ──────┘   └────────── a failure leads back ───────────────┘
//
//   The way back takes each of its steps even after one has failed, so that as much as possible runs again. It restores the
//   executables before the package: apt's lock may be taken for minutes, and a lease lasts seconds.

package struct UpgradeController<Failure: Error> {
    package enum Daemon: Sendable, CaseIterable { case node, runner }

    package enum Step: Hashable, Sendable {
        case keepFormer
        case addDependencies
        /// Runs the new executables from where they are unpacked, apart from the host's workloads.
        case tryNext
        /// The same with the former ones. If they fail too, the trial says nothing about the release.
        case tryFormer
        case install
        case tryInstalled
        /// Looks for the processes that don't run the installed executables.
        case survey
        case restart(Daemon)
        /// By its position in the last survey.
        case replaceSidecar(Int)
        case restoreExecutables
        /// Starts it unless it runs.
        case start(Daemon)
        /// Ends a new sidecar that hangs in its start.
        case reviveSidecar(Int)
        case restorePackage
    }

    package struct Survey: Sendable {
        let outdated: Set<Daemon>
        let leads: [Bool]

        /// - Parameter leads: for each outdated sidecar, in the order of their replacement, whether it leads a strong state.
        package init(outdated: Set<Daemon>, leads: [Bool]) {
            self.outdated = outdated
            self.leads = leads
        }
    }

    package enum Outcome {
        case done
        case surveyed(Survey)
        case failed(Failure)
    }

    package enum End {
        case upgraded(leadersLeft: Int)
        case unchanged(Failure)
        case wentBack(Failure)
        case stuck(Failure, onTheWayBack: Failure)
    }

    package enum Source: Sendable { case installed, executables, package }

    private let source: Source
    private let running: [Daemon]
    private let takesLeaders: Bool
    private var steps: [Step] = [.keepFormer]
    /// The end, should no further step fail.
    package private(set) var end = End.upgraded(leadersLeft: 0)

    /// - Parameter running: the daemons that run before the upgrade, and so have to run after it.
    package init(source: Source, running: Set<Daemon>, takesLeaders: Bool) {
        self.source = source
        self.running = Daemon.allCases.filter(running.contains)
        self.takesLeaders = takesLeaders
        if source == .package { steps.append(.addDependencies) }
        steps += source == .installed ? [] : [.tryNext, .install]
        // A package of an earlier release restarts the daemons itself, and doesn't look whether they run.
        steps += [.tryInstalled] + self.running.map(Step.start) + [.survey]
    }

    /// Nil once the upgrade is over.
    package var step: Step? { steps.first }

    package var isGoingBack: Bool {
        switch end {
        case .upgraded, .unchanged: false
        case .wentBack, .stuck: true
        }
    }

    /// Takes the outcome of `step`.
    package mutating func take(_ outcome: Outcome) {
        guard let step else { return }
        steps.removeFirst()
        switch outcome {
        case .done: if step == .tryFormer { steps = [] }
        case .surveyed(let survey): steps = replacements(survey) + steps
        case .failed(let failure): fail(step, failure)
        }
    }

    private mutating func replacements(_ survey: Survey) -> [Step] {
        let due: [Int] = survey.leads.indices.filter { takesLeaders || isGoingBack || !survey.leads[$0] }
        if !isGoingBack { end = .upgraded(leadersLeft: survey.leads.count - due.count) }
        let restarts = { (daemon: Daemon) -> [Step] in
            survey.outdated.contains(daemon) ? [.restart(daemon)] : []
        }
        return restarts(.node) + due.map(Step.replaceSidecar) + restarts(.runner)
    }

    private mutating func fail(_ step: Step, _ failure: Failure) {
        switch (end, step) {
        case (.stuck, _): break
        case (.wentBack(let first), _): end = .stuck(first, onTheWayBack: failure)
        case (_, .keepFormer), (_, .addDependencies): (end, steps) = (.unchanged(failure), [])
        case (_, .tryNext): (end, steps) = (.unchanged(failure), [.tryFormer] + steps)
        case (_, .tryFormer): end = .upgraded(leadersLeft: 0)
        default:
            end = .wentBack(failure)
            steps = [.restoreExecutables] + running.map(Step.start)
            if case .replaceSidecar(let index) = step { steps.append(.reviveSidecar(index)) }
            steps += [.survey, .restorePackage]
        }
    }
}
