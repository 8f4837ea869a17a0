// A step of an upgrade that one host is asked for, in the same form on this host and on others.

struct UpgradeRequest: Equatable {
    enum Step: String {
        /// Says which files the host needs, and what will be felt.
        case plan
        /// Takes `files`, whose pieces follow.
        case receive
        /// Starts `HostUpgrade`.
        case start
        /// Sends its reports, from the one with the number `skip` on.
        case follow
    }

    static let secondsRange = 0...3_600

    var step = Step.plan
    /// Of one start.
    var id = ""
    /// SHA-256, for each executable and perhaps the package.
    var digests: [ReleaseFile: String]
    var waitSeconds: Int
    var readySeconds: Int
    var files: [ReleaseFile] = []
    /// Leaders of strong states are replaced, too.
    var takesLeaders = false
    var skip = 0

    func asking(_ step: Step) -> UpgradeRequest {
        var request = self
        request.step = step
        return request
    }

    var json: JSON {
        .object([
            "step": .text(step.rawValue), "id": .text(id),
            "digests": .list(ReleaseFile.allCases.map { digests[$0].map(JSON.text) ?? .null }),
            "wait": .number(waitSeconds), "ready": .number(readySeconds),
            "files": .list(files.map { .text($0.rawValue) }), "leaders": .bool(takesLeaders),
            "skip": .number(skip),
        ])
    }
}

extension UpgradeRequest {
    init(_ json: JSON) throws(Complaint) {
        var digests: [ReleaseFile: String] = [:]
        for (file, digest) in zip(ReleaseFile.allCases, json["digests"].list) { digests[file] = digest.text }
        let files = json["files"].list.compactMap { $0.text.flatMap(ReleaseFile.init) }
        guard let step = json["step"].text.flatMap(Step.init), let wait = json["wait"].integer,
            let ready = json["ready"].integer,
            [wait, ready].allSatisfy(UpgradeRequest.secondsRange.contains),
            (ReleaseFile.executables + files).allSatisfy({ digests[$0]?.utf8.count == 64 })
        else { throw HostMessage.unexpected }
        self.init(
            step: step, id: json["id"].text ?? "", digests: digests, waitSeconds: wait, readySeconds: ready,
            files: files, takesLeaders: json["leaders"].bool == true, skip: max(0, json["skip"].integer ?? 0))
    }
}
