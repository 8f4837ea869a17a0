// A request to one host to perform a step of an upgrade. The same type is used for this host and for others.

import HostClient
import HostSupport

package struct UpgradeStepRequest: Equatable {
    package enum Step: String {
        /// Reports which files the host needs, and which disruption to expect.
        case plan
        /// Receives `files`, whose chunks follow the request.
        case receive
        /// Starts `HostUpgradeExecutor`.
        case start
        /// Streams the upgrade's progress reports, omitting the first `skip` of them.
        case follow
    }

    package static let secondsRange = 0...3_600

    package var step = Step.plan
    /// The ID of this attempt of the upgrade.
    package var id = ""
    /// The SHA-256 of each executable, and of the package if there is one.
    package var digests: [ReleaseFile: String]
    /// The package's metadata, which lets a host check the package before it is transferred.
    package var debianPackage: DebianPackage?
    package var waitSeconds: Int
    package var readySeconds: Int
    package var files: [ReleaseFile] = []
    /// Whether the upgrade also replaces sidecars that are the leader of a strongly consistent state store.
    package var takesLeaders = false
    package var skip = 0

    package init(
        step: UpgradeStepRequest.Step = Step.plan, id: String = "", digests: [ReleaseFile: String],
        waitSeconds: Int, readySeconds: Int, files: [ReleaseFile] = [], takesLeaders: Bool = false,
        skip: Int = 0
    ) {
        self.step = step
        self.id = id
        self.digests = digests
        self.waitSeconds = waitSeconds
        self.readySeconds = readySeconds
        self.files = files
        self.takesLeaders = takesLeaders
        self.skip = skip
    }

    package func replacingStep(with step: Step) -> UpgradeStepRequest {
        var request = self
        request.step = step
        return request
    }

    package var json: JSON {
        .object([
            "step": .text(step.rawValue), "id": .text(id),
            "digests": .list(ReleaseFile.allCases.map { digests[$0].map(JSON.text) ?? .null }),
            "wait": .number(waitSeconds), "ready": .number(readySeconds),
            "files": .list(files.map { .text($0.rawValue) }), "leaders": .bool(takesLeaders),
            "skip": .number(skip), "package": debianPackage?.json ?? .null,
        ])
    }
}

extension UpgradeStepRequest {
    init(_ json: JSON) throws(CommandError) {
        var digests: [ReleaseFile: String] = [:]
        for (file, digest) in zip(ReleaseFile.allCases, json["digests"].list) { digests[file] = digest.text }
        let files = json["files"].list.compactMap { $0.text.flatMap(ReleaseFile.init) }
        guard let step = json["step"].text.flatMap(Step.init), let wait = json["wait"].integer,
            let ready = json["ready"].integer,
            [wait, ready].allSatisfy(UpgradeStepRequest.secondsRange.contains),
            (ReleaseFile.executables + files).allSatisfy({ digests[$0]?.utf8.count == 64 })
        else { throw HostMessage.unexpected }
        self.init(
            step: step, id: json["id"].text ?? "", digests: digests, waitSeconds: wait, readySeconds: ready,
            files: files, takesLeaders: json["leaders"].bool == true, skip: max(0, json["skip"].integer ?? 0))
        debianPackage = DebianPackage(fields: json["package"].list.compactMap(\.text))
    }
}
