// One of mesh's own verbs, run for a server's client.

extension ToolRun {
    private static let timeoutSeconds = 20

    package static func mesh(_ words: [String]) throws(Complaint) -> ToolRun {
        guard let program = ProgramSearch.own("mesh") else {
            throw Complaint("mesh is no longer installed", fix: "install it again")
        }
        let deadline = monotonicMilliseconds() + timeoutSeconds * 1_000
        let run = try run([program] + words, hasStalled: { monotonicMilliseconds() > deadline })
        guard run.hasSucceeded || monotonicMilliseconds() <= deadline else {
            throw Complaint(
                "mesh \(words[0]) didn't answer within \(timeoutSeconds) s", fix: "try it on the host")
        }
        return run
    }
}
