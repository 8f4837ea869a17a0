// Why a placed workload is where it is, for `mesh why`: what each host says to it.

import SidecarProtocol

struct PlacedReasons {
    private let name: WorkloadName
    private let opinions: [DomainHosts.Opinion]
    private let waiting: [WaitingWork]

    /// Nil where the hosts of the domain have no such workload.
    init?(_ text: String, _ paths: MeshPaths) throws(Complaint) {
        guard let hosts = DomainHosts.running(paths), let name = try hosts.workload(called: text) else {
            return nil
        }
        self.name = name
        opinions = try hosts.opinions(of: name)
        waiting = try WaitingWork.all(hosts, of: name)
    }

    var text: String {
        opinions.map { Table.visible("\(name): \($0.host) \($0.says)") + "\n" }.joined()
            + waiting.map(\.text).joined()
    }

    var json: JSON {
        .list(opinions.map { .object(["host": .text($0.host), "says": .text($0.says)]) })
    }

    func answer(json isJSON: Bool) -> Answer {
        Answer(text: isJSON ? "\(JSON.object(["refusals": .list([]), "hosts": json]))\n" : text)
    }
}
