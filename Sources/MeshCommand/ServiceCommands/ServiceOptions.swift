// The docker compose options that mesh's top-level commands share.

import ArgumentParser
import Planning

struct StopOptions: ParsableArguments {
    @Option(name: [.customShort("t", allowingJoined: true), .long], help: RequestOption.timeout.help)
    var timeout: String?

    func lifecycleOptions() throws(ValidationError) -> LifecycleOptions {
        let request = ProjectRequest(verb: .stop, options: timeout.map { [.timeout: [$0]] } ?? [:])
        try request.validate()
        return request.lifecycle
    }
}

struct ReplacementOptions: ParsableArguments {
    @Flag(help: RequestOption.noDeps.help) var noDeps: Bool = false
    @Flag(help: RequestOption.forceRecreate.help) var forceRecreate: Bool = false
    @Flag(help: RequestOption.alwaysRecreateDeps.help) var alwaysRecreateDeps: Bool = false
    @Flag(help: RequestOption.noRecreate.help) var noRecreate: Bool = false
    @Flag(help: RequestOption.noStart.help) var noStart: Bool = false
    @Flag(name: [.customShort("V"), .long], help: RequestOption.renewAnonVolumes.help) var renewAnonVolumes:
        Bool = false

    func applyOptions(to request: inout ProjectRequest) {
        request.set([
            .noDeps: noDeps, .forceRecreate: forceRecreate, .alwaysRecreateDeps: alwaysRecreateDeps,
            .noRecreate: noRecreate,
            .noStart: noStart, .renewAnonVolumes: renewAnonVolumes,
        ])
    }
}

struct AttachOptions: ParsableArguments {
    @Option(help: RequestOption.exitCodeFrom.help) var exitCodeFrom: String?
    @Flag(help: RequestOption.abortOnExit.help) var abortOnContainerExit: Bool = false
    @Flag(help: RequestOption.abortOnFailure.help) var abortOnContainerFailure: Bool = false
    @Option(help: RequestOption.attach.help) var attach: [String] = []
    @Option(help: RequestOption.noAttach.help) var noAttach: [String] = []
    @Flag(help: RequestOption.attachDependencies.help) var attachDependencies: Bool = false
    @Flag(help: RequestOption.noLogPrefix.help) var noLogPrefix: Bool = false
    @Flag(help: RequestOption.timestamps.help) var timestamps: Bool = false

    func applyOptions(to request: inout ProjectRequest) {
        request.set([
            .abortOnExit: abortOnContainerExit, .abortOnFailure: abortOnContainerFailure,
            .attachDependencies: attachDependencies,
            .noLogPrefix: noLogPrefix, .timestamps: timestamps,
        ])
        request.set([.exitCodeFrom: exitCodeFrom.list, .attach: attach, .noAttach: noAttach])
    }
}

extension NameSpecification {
    /// Returns the names of options that scripts pass to docker compose, and that mesh accepts but ignores.
    static func ignoredOptionNames(_ names: String...) -> NameSpecification {
        NameSpecification(names.map { $0.count == 1 ? .customShort(Character($0)) : .customLong($0) })
    }
}

extension String? {
    var list: [String] { map { [$0] } ?? [] }
}
