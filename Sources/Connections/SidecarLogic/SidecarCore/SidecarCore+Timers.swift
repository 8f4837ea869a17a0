// The core's timers, and the handling of each timer that expires.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    enum Timer: Hashable {
        case query(DNSQueryID)
        case redial(PeerName, InstanceID)
        case discoveryGrace(PeerName)
        case redialReplica(InstanceID)
        case subscriberRetry(InstanceID)
        case call(PeerName, InstanceID)
        case callbackTimeout(LinkID)
        case directPathRetry(LinkID)
        case headDue(LinkID)
        case lease(LinkID)
        case peerExpiry(LinkID)
        case retirement(LinkID)
        case probe(ServicePort)
        case ownExpiry
        case renewal
        case renewalAlarm
        case announcement
        case policyAnswer
        case policyChange
        case policyFloor
        case egressName(String)
        case ports
        case question(PeerName)
        case livenessProbe(LinkID)
        case replicaProbe(LinkID)
        indirect case successor(PeerName, InstanceSubset?)
        case instanceDial(HeldConnectionAttemptID)
    }

    enum FlowTimer: Hashable {
        /// The timeout for finding an instance of the callee, or for the flow's acceptance.
        case wait(FlowHandle)
        /// The time after which an instance that hasn't accepted the flow counts as unresponsive.
        case answer(FlowHandle)
        /// The time of the flow's next periodic record.
        case minute(FlowHandle)

        /// A fast hash; see `SequentialIdentifier`.
        func _rawHashValue(seed: Int) -> Int {
            switch self {
            case .wait(let flow): flow._rawHashValue(seed: seed)
            case .answer(let flow): flow._rawHashValue(seed: seed ^ 1 << 29)
            case .minute(let flow): flow._rawHashValue(seed: seed ^ 1 << 30)
            }
        }
    }

    /// Each flow sets and removes several timers. These have their own queue, because their names hold no references, and are
    /// therefore much cheaper to copy and compare.
    struct Timers {
        fileprivate var general: TimerQueue<Timer, MonotonicTime> = TimerQueue()
        fileprivate var ofFlows: TimerQueue<FlowTimer, MonotonicTime> = TimerQueue()

        subscript(timer: Timer) -> MonotonicTime? { general[timer] }

        /// The earliest deadline.
        var next: MonotonicTime? {
            mutating get { .earlier(general.next, ofFlows.next) }
        }

        mutating func set(_ timer: Timer, at time: MonotonicTime) { general.set(timer, at: time) }
        mutating func set(_ timer: FlowTimer, at time: MonotonicTime) { ofFlows.set(timer, at: time) }
        mutating func remove(_ timer: Timer) { general.remove(timer) }
        mutating func remove(_ timer: FlowTimer) { ofFlows.remove(timer) }
    }

    /// Handles the expired timers, in the order of their deadlines.
    mutating func fireTimers() {
        while let due: MonotonicTime = timers.next, due <= now.monotonic {
            if let timer: Timer = timers.general.popDue(at: due) {
                fire(timer)
            } else if let timer: FlowTimer = timers.ofFlows.popDue(at: due) {
                fire(timer)
            }
        }
    }

    private mutating func fire(_ timer: FlowTimer) {
        switch timer {
        case .wait(let flow): cutFlow(flow, reason: .unreachable, notifyPeer: true)
        case .answer(let flow): handleAcceptTimeout(flow)
        case .minute(let flow): emitPeriodicFlowRecord(flow)
        }
    }

    private mutating func fire(_ timer: Timer) {
        switch timer {
        case .query(let query): handleNameQueryTimeout(query)
        case .redial(let callee, _): connectToCalleeInstances(of: callee)
        case .discoveryGrace(let callee): handleDiscoveryTimeout(callee)
        case .redialReplica(let instance): dialReplicaOrQueue(instance)
        case .subscriberRetry(let instance): handleSubscriberRetryTimer(instance)
        case .call(let name, let instance): handleCallbackRequestTimer(name, instance)
        case .callbackTimeout(let link): handleCallbackTimeout(link)
        case .directPathRetry(let link): retryDirectPathForRelayedSession(link)
        case .headDue(let link): sendPolicyVersions(on: link)
        case .lease(let link): handleSessionLeaseExpiry(link)
        case .peerExpiry(let link): checkPeerCertificateExpiry(link)
        case .ownExpiry: checkOwnCertificateExpiry()
        case .retirement(let link): closeRetiredSessionIfNoFlows(link)
        case .probe(let port): handleProbeTimer(port)
        case .renewal: requestCertificateRenewal()
        case .renewalAlarm: warnIfRenewalIsOverdue()
        case .announcement: registerWithNode()
        case .policyAnswer: handlePolicyFetchTimeout()
        case .policyChange: handlePolicyChangeTimer()
        case .policyFloor: enforceCertificateMinimumPolicy()
        case .egressName(let host): refreshEgressName(host)
        case .ports: requestPortScan()
        case .question(let callee): finishPortQuery(forCallee: callee)
        case .livenessProbe(let link): handleLivenessTimer(link)
        case .replicaProbe(let link): handleReplicaProbeTimer(link)
        case .successor(let callee, let subset): stopWaitingForReplacement(of: callee, in: subset)
        case .instanceDial(let dial): resumePausedInstanceDial(dial)
        }
    }
}
