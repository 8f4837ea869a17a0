// The configuration that a running sidecar enforces, read from its admin socket.

import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

extension WorkloadConfiguration {
    /// Reads a workload's identity and permissions from the answer to `GET /config`. Nil for a malformed answer.
    package init?(told json: JSON) {
        guard let name = json["workload"].text, let namespace = json["namespace"].text,
            let workload = try? WorkloadName(namespace: namespace, name: name),
            let isNamed = json["named"].bool
        else { return nil }
        self.init(workload: workload)
        self.isNamed = isNamed
        version = json["version"].text ?? ""
        for entry in json["serves"].list {
            guard let port = WorkloadConfiguration.parsePortNumber(entry["port"]),
                let flowProtocol = entry["protocol"].text.flatMap(FlowProtocol.init(named:))
            else { return nil }
            let served = ServicePort(port, flowProtocol)
            serves.append(served)
            httpPorts[served] = entry["http"].text.flatMap(HTTPProtocol.init)
            if let target = WorkloadConfiguration.parsePortNumber(entry["to"]), target != port {
                targets[served] = target
            }
        }
        for entry in json["accepts"].list {
            let ports = entry["ports"].list.map(WorkloadConfiguration.parsePortNumber)
            guard let text = entry["from"].text, !ports.contains(nil),
                let requests = try? entry["requests"].list.map({ try RequestRule(parsing: $0.text ?? "") }),
                let from = PeerPattern(written: text)
            else { return nil }
            accepts.append(InboundAccessRule(peers: from, ports: ports.compactMap { $0 }, requests: requests))
        }
        for entry in json["calls"].list {
            guard let text = entry.text,
                let call = try? OutboundAccessRule(parsing: text, namespace: namespace, trustDomain: nil)
            else { return nil }
            calls.append(call)
        }
        for (key, place) in [("publishes", \WorkloadConfiguration.publishes), ("subscribes", \.subscribes)] {
            for entry in json[key].list {
                guard let text = entry.text,
                    let rule = try? ChannelRule(parsing: text, namespace: namespace, trustDomain: nil)
                else { return nil }
                self[keyPath: place].append(rule)
            }
        }
        command = json["command"].list.compactMap(\.text)
        for entry in json["publish"].list {
            guard let line = entry.text.flatMap({ try? PortPublication(parsing: $0) }) else { return nil }
            publish.append(line)
        }
        for entry in json["egress"].list {
            guard let line = entry.text.flatMap(Egress.init(told:)) else { return nil }
            egress.append(line)
        }
    }

    private static func parsePortNumber(_ json: JSON) -> UInt16? {
        json.integer.flatMap { UInt16(exactly: $0) }.flatMap { $0 > 0 ? $0 : nil }
    }
}

extension WorkloadConfiguration.Egress {
    /// Parses an egress rule in the config file's syntax, or as sidecars of 0.1.0 report it, without brackets around an IPv6 address.
    fileprivate init?(told text: String) {
        if let line = try? Self(parsing: text) {
            self = line
            return
        }
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]) else {
            return nil
        }
        self.init(host: String(text[..<colon]), port: port)
    }
}

extension AuthorizationPreview.SidecarInputs {
    /// Describes one end of a connection from a running sidecar's responses.
    ///
    /// - Parameters:
    ///   - configuration: the response to `GET /config`.
    ///   - status: the response to `GET /status`.
    ///   - subject: the subject in the sidecar's certificate, if known.
    ///   - policy: this host's policy. Ignored if the sidecar reports a different policy head.
    package init?(
        configuration: JSON, status: JSON, subject: PolicySubject? = nil, policy: CompiledPolicy? = nil
    ) {
        guard let told = WorkloadConfiguration(told: configuration) else { return nil }
        let head = status["policy_head"]
        let standing: (notAfter: WallTime, head: PolicyEpochAndHash)?
        if let end = status["certificate"]["not_after"].text.flatMap(WallTime.seconds(rfc3339:)),
            let epoch = head["epoch"].integer.flatMap({ UInt64(exactly: $0) }),
            let hash = head["hash"].text.flatMap({ [UInt8](hex: $0) }),
            let stated = PolicyEpochAndHash(epoch: epoch, hash: hash)
        {
            standing = (WallTime(seconds: Int64(end)), stated)
        } else {
            standing = nil
        }
        self.init(
            configuration: told, standing: standing, subject: subject,
            policy: policy?.head == standing?.head ? policy : nil)
    }
}
