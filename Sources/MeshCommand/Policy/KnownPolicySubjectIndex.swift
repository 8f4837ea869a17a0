// The certificates known to this host's sidecars, used to evaluate a policy's conditions on labels, versions and digests.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol

struct KnownPolicySubjectIndex {
    private var byInstance: [String: PolicySubject] = [:]
    private var byWorkload: [PeerName: [PolicySubject]] = [:]

    init() {}

    init(_ instances: [Instance]) {
        let answers = AdminClient.send(instances.map { ($0.socket, .get("/certificates")) })
        for (instance, answer) in zip(instances, answers) {
            guard let json = (try? answer.get())?.json else { continue }
            if let subject = KnownPolicySubjectIndex.subject(fromLeafCertificate: json["leaf"]) {
                byInstance[instance.id] = subject
                add(subject)
            }
            for peer in json["peers"].list {
                if let subject = KnownPolicySubjectIndex.subject(fromLeafCertificate: peer["leaf"]) {
                    add(subject)
                }
            }
        }
    }

    static func subject(fromLeafCertificate leaf: JSON) -> PolicySubject? {
        guard let bytes = leaf.text.flatMap({ [UInt8](hex: $0) }),
            let certificate = try? Certificate(canonical: bytes)
        else { return nil }
        return PolicySubject(certificate)
    }

    private mutating func add(_ subject: PolicySubject) {
        if byWorkload[subject.workload]?.contains(subject) != true {
            byWorkload[subject.workload, default: []].append(subject)
        }
    }

    /// Returns the policy subject from an instance's certificate, or nil if the instance didn't report one.
    func subject(ofInstance id: String) -> PolicySubject? { byInstance[id] }

    /// Returns the policy subjects from a workload's known certificates, or a subject with only its name if none is known.
    func subjects(of workload: PeerName) -> [PolicySubject] {
        byWorkload[workload] ?? [PolicySubject(workload)]
    }

    /// Returns the policy subject for one end of a flow record, or nil for an end outside the mesh.
    func subject(ofFlowEnd end: JSON) -> PolicySubject? {
        guard let workload = end.peerName else { return nil }
        let version = end["version"].text ?? ""
        let known = subjects(of: workload)
        if let found = known.first(where: { $0.version == version }) { return found }
        var subject = known.first ?? PolicySubject(workload)
        subject.version = version
        return subject
    }
}
