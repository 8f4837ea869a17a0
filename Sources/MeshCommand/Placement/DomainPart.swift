// This host's part in what its domain's hosts decide together, when it changes its domain.

import SidecarProtocol

enum DomainPart {
    static func leave(_ place: PlaceOptions) throws(Complaint) {
        guard let runner = try RunnerClient.ofKept(place), try runner.takesPart() else { return }
        let names = [WorkloadName.domainStore] + (try ImageHost.kept(runner))
        for name in names { _ = try runner.ask(.forget(name)) }
        try DomainHosts(own: runner).waitUntilEnded(names)
    }

    /// Where the host may run something of others. It joins without, too.
    static func takeAgain(_ place: PlaceOptions) {
        guard DomainHosts.couldTakePart(place.paths), let runner = try? RunnerClient.started(place) else {
            return
        }
        _ = try? runner.ask(.takePart)
        ImageHost.begin(runner)
        if let advice = Comeback().enable() { StandardError.write("note: \(advice)\n") }
    }
}

extension InvitationCode {
    func isOfSameDomain(_ current: TrustFiles?) -> Bool { current.map { names($0.bundle) } ?? false }
}
