// A rule of a policy, and when it matches.

import Identity
import Primitives
import Workloads

package struct PolicyRule: Hashable, Sendable {
    package enum Action: UInt64, Hashable, Sendable {
        case allow = 0
        case deny = 1

        package var name: String { self == .allow ? "allow" : "deny" }
    }

    /// A policy keeps each kind in its own list, which the releases that don't know the kind skip.
    package enum Kind: String, CaseIterable, Sendable {
        case flows, channels, requests
    }

    /// The conditions on one end of a flow. All must hold.
    package struct Party: Hashable, Sendable {
        /// The name must match one of these; a whole namespace is `namespace/*`, everybody `*/*`.
        package var patterns: [IdentityPattern]
        /// The certificate must have all of these labels.
        package var labels: [String: String] = [:]
        /// The version must match one of these, as a `VersionPrefix`; nil: any.
        package var versions: [String]?
        /// SHA-256 of the executable, one of these; nil: any.
        package var executables: [[UInt8]]?
        /// `self`: a digest that only the workload's own sidecar has stated matches too.
        package var believesOwnWord = false

        package init(_ patterns: [IdentityPattern]) { self.patterns = patterns }

        package static let anyone = Party([IdentityPattern(namespace: .any, name: .any)])
    }

    /// When a rule holds, by UTC. All of what is stated must hold.
    package struct Window: Hashable, Sendable {
        /// Minutes after midnight: from `start`, until before `end`; over midnight where that is earlier.
        package struct Daily: Hashable, Sendable {
            package var start: UInt16
            package var end: UInt16

            package init(start: UInt16, end: UInt16) {
                self.start = start
                self.end = end
            }
        }

        package var notBefore: WallTime?
        package var notAfter: WallTime?
        package var daily: Daily?

        package init(notBefore: WallTime? = nil, notAfter: WallTime? = nil, daily: Daily? = nil) {
            self.notBefore = notBefore
            self.notAfter = notAfter
            self.daily = daily
        }

        static let always = Window()
    }

    package var action: Action
    /// For people; records print it.
    package var name: String
    package var from: Party
    package var to: Party
    /// The port must be one of these; nil: any.
    package var ports: [UInt16]?
    package var `protocol`: FlowProtocol?
    /// The callee's certificate grants one of these; nil: any.
    package var topics: [String]?
    /// Only messages on one of these, from `from` to subscribers in `to`; patterns as Redis has them. Such a rule has
    /// neither ports nor topics. Nil in all that are about flows.
    package var channels: [String]?
    /// Only these requests, at HTTP ports. Nil in rules about whole flows.
    package var requests: [RequestRule]?
    package var window = Window.always

    package var kind: Kind { channels != nil ? .channels : requests != nil ? .requests : .flows }

    package init(_ action: Action, name: String, from: Party, to: Party) {
        self.action = action
        self.name = name
        self.from = from
        self.to = to
    }
}

/// The workload at one end of a flow, as its certificate describes it.
package struct PolicySubject: Hashable, Sendable {
    package var workload: WorkloadName
    package var labels: [String: String] = [:]
    package var version = ""
    package var executable: CertificateContents.Executable?
    package var topics: [String] = []
    package var instance: InstanceID?
    package var issuerKeyID: [UInt8] = []
    /// Set for a workload on a guest.
    package var guestTokenID: [UInt8]?
    package var serial: UInt64?

    /// A subject of which only the name is known.
    package init(_ workload: WorkloadName) { self.workload = workload }

    /// Nil for a certificate that isn't a workload's.
    package init?(_ certificate: Certificate, issuer: Certificate? = nil) {
        guard let workload = certificate.identity?.workload else { return nil }
        self.workload = workload
        labels = certificate.labels
        version = certificate.workloadVersion
        executable = certificate.executable
        topics = certificate.topics
        instance = certificate.contents.instance
        issuerKeyID = certificate.issuerKeyID
        guestTokenID = issuer?.guestTokenID
        serial = certificate.serial
    }
}

/// The flow or channel that a policy is asked about.
package struct PolicyQuestion: Hashable, Sendable {
    package var from: PolicySubject
    package var to: PolicySubject
    package var port: ServicePort
    /// Set for a question about channels.
    package var channel: Channel?
    /// Other names of the same flow: what a rule denies to one of them is denied, and a rule that allows one is enough.
    package var beside: [PolicyQuestion] = []
    /// Whether a rule that allows this name, as one of `beside`, counts. A denial always does.
    package var mayAllow = true
    /// Whether the callee checks each request of the flow; nil if that is unknown here, and left to the callee.
    package var isInspected: Bool?

    package enum Channel: Hashable, Sendable {
        /// Asks whether any channel is allowed.
        case any
        case named([UInt8])
    }

    package init(from: PolicySubject, to: PolicySubject, port: ServicePort, channel: Channel? = nil) {
        self.from = from
        self.to = to
        self.port = port
        self.channel = channel
    }
}

// MARK: - Matching

extension PolicyRule {
    /// Whether the rule concerns the flow, at whatever time.
    package func concerns(_ question: PolicyQuestion) -> Bool {
        from.patterns.contains { $0.matches(question.from.workload) }
            && to.patterns.contains { $0.matches(question.to.workload) }
            && holdsBesidesNames(question)
    }

    /// `concerns`, where the index has compared the names already.
    func holdsBesidesNames(_ question: PolicyQuestion) -> Bool {
        if let ports, !ports.contains(question.port.port) { return false }
        if let wanted = self.protocol, wanted != question.port.protocol { return false }
        if let topics, !topics.contains(where: { question.to.topics.contains($0) }) { return false }
        if let channels, !covers(question.channel, by: channels) { return false }
        if requests != nil, question.channel != nil || question.to.workload.isOfMesh { return false }
        return from.holds(for: question.from) && to.holds(for: question.to)
    }
}

extension PolicyRule {
    private func covers(_ channel: PolicyQuestion.Channel?, by patterns: [String]) -> Bool {
        switch channel {
        case nil: false
        // Denying one channel leaves the others allowed.
        case .any: action == .allow || patterns.contains("*")
        case .named(let name): patterns.contains { GlobPattern(Array($0.utf8)).matches(name) }
        }
    }
}

extension PolicyRule.Party {
    /// Everything but the patterns.
    fileprivate func holds(for subject: PolicySubject) -> Bool {
        for (name, value) in labels where subject.labels[name] != value { return false }
        if let versions {
            let version = VersionPrefix(stated: subject.version)
            guard versions.contains(where: { VersionPrefix(stated: $0).covers(version) }) else {
                return false
            }
        }
        guard let executables else { return true }
        guard let executable = subject.executable,
            believesOwnWord || executable.attested == .issuer
        else { return false }
        return executables.contains(executable.digest)
    }
}

extension PolicyRule.Window {
    package var isAlways: Bool { self == .always }

    package func contains(_ time: WallTime) -> Bool {
        if let notBefore, time < notBefore { return false }
        if let notAfter, time >= notAfter { return false }
        return daily?.contains(time.minuteOfDay) ?? true
    }
}

extension PolicyRule.Window.Daily {
    func contains(_ minute: UInt16) -> Bool {
        start <= end ? (start..<end).contains(minute) : minute >= start || minute < end
    }
}

extension WallTime {
    static let millisecondsOfMinute: Int64 = 60_000
    static let millisecondsOfDay: Int64 = 86_400_000

    /// 0 to 1,439, by UTC.
    var minuteOfDay: UInt16 {
        UInt16(millisecondOfDay / WallTime.millisecondsOfMinute)
    }

    /// Since the last midnight by UTC, before 1970 too.
    var millisecondOfDay: Int64 {
        let rest = milliseconds % WallTime.millisecondsOfDay
        return rest < 0 ? rest + WallTime.millisecondsOfDay : rest
    }
}
