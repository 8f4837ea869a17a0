// The docker compose options that mesh's top-level commands share.

import ArgumentParser
import Planning

struct StopOptions: ParsableArguments {
    @Option(name: [.customShort("t", allowingJoined: true), .long], help: ProjectRequestOption.timeout.help)
    var timeout: String?

    func lifecycleOptions() throws(ValidationError) -> LifecycleOptions {
        let request = ParsedProjectCommand(verb: .stop, options: timeout.map { [.timeout: [$0]] } ?? [:])
        try request.validate()
        return request.lifecycle
    }
}

struct ReplacementOptions: ParsableArguments {
    @Flag(help: ProjectRequestOption.noDeps.help) var noDeps: Bool = false
    @Flag(help: ProjectRequestOption.forceRecreate.help) var forceRecreate: Bool = false
    @Flag(help: ProjectRequestOption.alwaysRecreateDeps.help) var alwaysRecreateDeps: Bool = false
    @Flag(help: ProjectRequestOption.noRecreate.help) var noRecreate: Bool = false
    @Flag(help: ProjectRequestOption.noStart.help) var noStart: Bool = false
    @Flag(name: [.customShort("V"), .long], help: ProjectRequestOption.renewAnonVolumes.help)
    var renewAnonVolumes: Bool = false

    func applyOptions(to request: inout ParsedProjectCommand) {
        request.addEnabledFlags([
            .noDeps: noDeps, .forceRecreate: forceRecreate, .alwaysRecreateDeps: alwaysRecreateDeps,
            .noRecreate: noRecreate,
            .noStart: noStart, .renewAnonVolumes: renewAnonVolumes,
        ])
    }
}

struct AttachOptions: ParsableArguments {
    @Option(help: ProjectRequestOption.exitCodeFrom.help) var exitCodeFrom: String?
    @Flag(help: ProjectRequestOption.abortOnExit.help) var abortOnContainerExit: Bool = false
    @Flag(help: ProjectRequestOption.abortOnFailure.help) var abortOnContainerFailure: Bool = false
    @Option(help: ProjectRequestOption.attach.help) var attach: [String] = []
    @Option(help: ProjectRequestOption.noAttach.help) var noAttach: [String] = []
    @Flag(help: ProjectRequestOption.attachDependencies.help) var attachDependencies: Bool = false
    @Flag(help: ProjectRequestOption.noLogPrefix.help) var noLogPrefix: Bool = false
    @Flag(help: ProjectRequestOption.timestamps.help) var timestamps: Bool = false

    func applyOptions(to request: inout ParsedProjectCommand) {
        request.addEnabledFlags([
            .abortOnExit: abortOnContainerExit, .abortOnFailure: abortOnContainerFailure,
            .attachDependencies: attachDependencies,
            .noLogPrefix: noLogPrefix, .timestamps: timestamps,
        ])
        request.setOptionValues([.exitCodeFrom: exitCodeFrom.list, .attach: attach, .noAttach: noAttach])
    }
}

extension NameSpecification {
    /// Returns the names of options that scripts pass to docker compose, and that mesh accepts but ignores.
    static func ignoredComposeOptions(_ names: String...) -> NameSpecification {
        NameSpecification(names.map { $0.count == 1 ? .customShort(Character($0)) : .customLong($0) })
    }
}

extension String? {
    var list: [String] { map { [$0] } ?? [] }
}
