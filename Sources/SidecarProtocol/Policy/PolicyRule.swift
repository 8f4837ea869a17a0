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

    /// The kind of traffic that a rule applies to. A policy stores each kind in its own list, so that releases that don't know a
    /// kind can skip it.
    package enum Kind: String, CaseIterable, Sendable {
        case flows, channels, requests
    }

    /// The conditions on one end of a flow. All must hold.
    package struct WorkloadMatcher: Hashable, Sendable {
        /// The workload's name must match one of these patterns. `namespace/*` matches a whole namespace, and `*/*` any workload
        /// of this domain. In a deny rule, `*/*` also matches the workloads of other pools.
        package var patterns: [PeerPattern]
        /// The certificate must have all of these labels.
        package var labels: [String: String] = [:]
        /// The workload's version must match one of these prefixes. Nil matches any version. See `VersionPrefix`.
        package var versions: [String]?
        /// The workload's executable must have one of these SHA-256 digests. Nil matches any executable.
        package var executables: [[UInt8]]?
        /// Whether an executable's digest also matches if only the workload's own sidecar reports it. Written as `self` in a
        /// policy file.
        package var believesOwnWord = false

        package init(_ patterns: [IdentityPattern]) { self.init(peers: patterns.map { PeerPattern($0) }) }

        package init(peers patterns: [PeerPattern]) { self.patterns = patterns }

        package var namesPools: Bool { patterns.contains { $0.pool != nil } }

        package static let anyone = WorkloadMatcher([IdentityPattern(namespace: .any, name: .any)])
    }

    /// The times, in UTC, at which a rule applies. All of the given conditions must be met.
    package struct TimeWindow: Hashable, Sendable {
        /// A daily period in minutes after midnight, from `start` up to but excluding `end`. It wraps past midnight if `end` is
        /// earlier than `start`.
        package struct DailyPeriod: Hashable, Sendable {
            package var start: UInt16
            package var end: UInt16

            package init(start: UInt16, end: UInt16) {
                self.start = start
                self.end = end
            }
        }

        package var notBefore: WallTime?
        package var notAfter: WallTime?
        package var daily: DailyPeriod?

        package init(notBefore: WallTime? = nil, notAfter: WallTime? = nil, daily: DailyPeriod? = nil) {
            self.notBefore = notBefore
            self.notAfter = notAfter
            self.daily = daily
        }

        static let always = TimeWindow()
    }

    package var action: Action
    /// The rule's human-readable name, which appears in flow records.
    package var name: String
    package var from: WorkloadMatcher
    package var to: WorkloadMatcher
    /// The destination ports that the rule matches, or nil for any port.
    package var ports: [UInt16]?
    package var `protocol`: FlowProtocol?
    /// The callee's certificate must grant one of these topics. Nil if the rule has no such condition.
    package var topics: [String]?
    /// The Redis-style patterns of the pub/sub channels that the rule applies to. Such a rule covers messages from `from` to
    /// subscribers in `to`, and has no ports or topics. Nil in other kinds of rules.
    package var channels: [String]?
    /// The HTTP requests to which the rule is limited. Nil in other kinds of rules.
    package var requests: [RequestRule]?
    package var window = TimeWindow.always

    package var kind: Kind { channels != nil ? .channels : requests != nil ? .requests : .flows }

    /// Whether the rule is about another pool. A policy stores such rules in fields that earlier releases skip.
    package var namesPools: Bool { from.namesPools || to.namesPools }

    package init(_ action: Action, name: String, from: WorkloadMatcher, to: WorkloadMatcher) {
        self.action = action
        self.name = name
        self.from = from
        self.to = to
    }
}

/// The workload at one end of a flow, as its certificate describes it.
package struct PolicySubject: Hashable, Sendable {
    package var workload: PeerName
    package var labels: [String: String] = [:]
    package var version = ""
    package var executable: CertificateContents.AttestedExecutable?
    package var topics: [String] = []
    package var instance: InstanceID?
    package var issuerKeyID: [UInt8] = []
    /// If the workload runs in a container that joined without being a host, the ID of the token with which the container joined.
    package var guestTokenID: [UInt8]?
    package var serial: UInt64?

    /// Creates a subject of which only the workload name is known.
    package init(_ workload: PeerName) { self.workload = workload }

    package init(_ workload: WorkloadName) { self.init(PeerName(workload)) }

    /// Creates a subject from a certificate, or returns nil if it isn't a workload's certificate.
    ///
    /// - Parameter pool: the linked pool whose trust bundle has verified the certificate; nil for the local domain.
    package init?(_ certificate: Certificate, issuer: Certificate? = nil, pool: PoolName? = nil) {
        guard let workload = certificate.identity?.workload else { return nil }
        self.workload = PeerName(workload, in: pool)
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

/// A query to the policy: the flow or channel to be authorized.
package struct PolicyQuery: Hashable, Sendable {
    package var from: PolicySubject
    package var to: PolicySubject
    package var port: ServicePort
    /// The pub/sub channel to authorize, or nil if the query is about a network flow.
    package var channel: ChannelSelector?
    /// Alternative descriptions of the same flow, such as with another port number. The flow is denied if a rule denies any
    /// description. To allow the flow, a rule needs to allow only one description.
    package var beside: [PolicyQuery] = []
    /// Whether allow rules apply to this query when it is an alternative description of a flow (see `beside`). Deny rules always apply.
    package var mayAllow = true
    /// Whether the called workload's sidecar authorizes each HTTP request of the flow. Nil if the sidecar that evaluates this
    /// query doesn't know, and so leaves the check to the called side.
    package var isInspected: Bool?

    package enum ChannelSelector: Hashable, Sendable {
        /// Asks whether the policy allows at least one pub/sub channel.
        case any
        case named([UInt8])
    }

    package init(from: PolicySubject, to: PolicySubject, port: ServicePort, channel: ChannelSelector? = nil) {
        self.from = from
        self.to = to
        self.port = port
        self.channel = channel
    }
}

// MARK: - Matching

extension PolicyRule {
    /// Returns whether the rule matches the flow, ignoring its time window.
    package func matchesIgnoringTimeWindow(_ question: PolicyQuery) -> Bool {
        func matches(_ party: WorkloadMatcher, _ name: PeerName) -> Bool {
            party.patterns.contains { action == .deny ? $0.matchesForDenial(name) : $0.matches(name) }
        }
        return matches(from, question.from.workload) && matches(to, question.to.workload)
            && matchesIgnoringNamesAndTime(question)
    }

    /// Returns whether the rule's conditions other than workload names and time match the flow.
    func matchesIgnoringNamesAndTime(_ question: PolicyQuery) -> Bool {
        if let ports, !ports.contains(question.port.port) { return false }
        if let wanted = self.protocol, wanted != question.port.protocol { return false }
        if let topics, !topics.contains(where: { question.to.topics.contains($0) }) { return false }
        if let channels, !matchesChannel(question.channel, patterns: channels) { return false }
        if requests != nil, question.channel != nil || question.to.workload.nameInPool.isSystemWorkload {
            return false
        }
        return from.matchesLabelsVersionAndExecutable(of: question.from)
            && to.matchesLabelsVersionAndExecutable(of: question.to)
    }
}

extension PolicyRule {
    private func matchesChannel(_ channel: PolicyQuery.ChannelSelector?, patterns: [String]) -> Bool {
        switch channel {
        case nil: false
        // The query asks whether at least one channel is allowed. So an allow rule matches whatever its patterns are, but a deny
        // rule matches only if it covers all channels.
        case .any: action == .allow || patterns.contains("*")
        case .named(let name): patterns.contains { GlobPattern(Array($0.utf8)).matches(name) }
        }
    }
}

extension PolicyRule.WorkloadMatcher {
    /// Returns whether the subject meets the label, version and executable conditions. Name patterns aren't checked.
    fileprivate func matchesLabelsVersionAndExecutable(of subject: PolicySubject) -> Bool {
        for (name, value) in labels where subject.labels[name] != value { return false }
        if let versions {
            let version = VersionPrefix(stated: subject.version)
            guard versions.contains(where: { VersionPrefix(stated: $0).isPrefix(of: version) }) else {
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

extension PolicyRule.TimeWindow {
    package var isAlways: Bool { self == .always }

    package func contains(_ time: WallTime) -> Bool {
        if let notBefore, time < notBefore { return false }
        if let notAfter, time >= notAfter { return false }
        return daily?.contains(time.minuteOfDay) ?? true
    }
}

extension PolicyRule.TimeWindow.DailyPeriod {
    func contains(_ minute: UInt16) -> Bool {
        start <= end ? (start..<end).contains(minute) : minute >= start || minute < end
    }
}

extension WallTime {
    static let millisecondsOfMinute: Int64 = 60_000
    static let millisecondsOfDay: Int64 = 86_400_000

    /// The minute of the day in UTC, from 0 to 1,439.
    var minuteOfDay: UInt16 {
        UInt16(millisecondOfDay / WallTime.millisecondsOfMinute)
    }

    /// The milliseconds since the last midnight in UTC. Never negative, even for times before 1970.
    var millisecondOfDay: Int64 {
        let rest = milliseconds % WallTime.millisecondsOfDay
        return rest < 0 ? rest + WallTime.millisecondsOfDay : rest
    }
}
