import Applications
import Placement
import Primitives
import SidecarProtocol

/// One workload as a file wants it.
struct AppliedWorkload {
    /// Without the config, until `spec` puts that in.
    var wish: Wish
    var configuration: WorkloadConfiguration
    /// What can't be had as it stands there, a line each.
    var notes: [ConfigurationProblem] = []
    /// What a service of a compose file has to have before it can start.
    var compose: ComposeWorkload?
    /// Its health isn't to be asked for, not even by what its image says.
    var isUnchecked = false
    /// A secret or config that mesh has written for it has another content than the file gives it now.
    var hasStaleFiles = false
}

extension AppliedWorkload {
    /// - Parameters:
    ///   - source: the file that it was read from.
    ///   - folder: in which the program begins.
    init(_ configuration: WorkloadConfiguration, source: String, folder: String) {
        var wish = Wish(workload: configuration.workload, configuration: [], source: source, folder: folder)
        (wish.health, wish.readiness) = (configuration.health, configuration.readiness)
        (wish.restart, wish.needs) = (configuration.restart, configuration.needs)
        (wish.place, wish.schedule) = (configuration.place, configuration.schedule)
        wish.checks = configuration.programs.compactMap { ProgramChecks($0) }
        wish.keepsLog = configuration.log == nil
        self.init(wish: wish, configuration: configuration)
    }

    /// As an order carries it: with the typed config, and with its text for people and for hosts of earlier releases.
    ///
    /// - Parameter former: the spec whose running programs take this one over; nil where it needs a start of its own.
    func spec(continuing former: Wish?) -> Wish {
        var (wish, configuration) = (wish, configuration)
        // It is the order's.
        configuration.place = PlaceSettings()
        wish.compiled = configuration.encoded()
        wish.configuration = Array(YAMLText.file(configuration).utf8) + (former?.saltLine ?? [])
        wish.statedLaunchVersion = former?.launchVersion ?? launchVersion
        return wish
    }

    /// A hash of all that only a new start changes, in its canonical form.
    private var launchVersion: UInt64 {
        var fixed = configuration
        let plain = WorkloadConfiguration(workload: configuration.workload)
        for key in ConfigurationKey.all where !key.needsStart && key.name != "names" {
            key.copy(plain, &fixed)
        }
        var launch = Wish(
            workload: wish.workload, configuration: fixed.encoded(), source: "", folder: wish.folder)
        (launch.environment, launch.preparation, launch.files) = (
            wish.environment, wish.preparation, wish.files
        )
        return launch.version(turn: wish.schedule.isSet ? 1 : 0)
    }
}

extension Wish {
    /// For the domain. Every host may read mesh's own specs.
    func salted() throws -> Wish {
        guard saltLine.isEmpty, !IdentityPattern.meshOwn.matches(workload) else { return self }
        var wish = self
        wish.addSalt(try KeyFiles.random().withUnsafeBytes { Array($0.prefix(16)) })
        return wish
    }
}
