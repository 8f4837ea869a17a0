import Primitives

/// Limits of identity, sessions, topics, configuration and flows.
extension Limits {
    /// The maximum length of a workload's or namespace's name, which is one DNS label.
    package static let nameBytesMaximum = 63

    // MARK: Noise, identity, announcements

    /// The maximum size of a Noise handshake or transport message (Noise §3).
    package static let noiseMessageBytesMaximum = 65_535
    package static let certificateBytesMaximum = 1024
    /// The limit for each list in a certificate: labels, topics, and an issuer's name patterns.
    package static let certificateListMaximum = 16
    /// The maximum length of a label's name, and of its value.
    package static let labelBytesMaximum = 63
    package static let topicNameBytesMaximum = 255
    /// How far a certificate's not-before is backdated, for peers whose clocks are slow.
    package static let certificateBackdating = MonotonicTime.Duration.seconds(300)
    package static let leafLifetime = MonotonicTime.Duration.seconds(3600)
    package static let issuerLifetime = MonotonicTime.Duration.seconds(90 * 86_400)
    /// The clock skew allowed when verifying a peer's certificate. None is allowed for a sidecar's own certificate.
    package static let peerClockSkew = MonotonicTime.Duration.seconds(30)
    /// The maximum number of root certificates in the `roots` field of a domain's trust bundle. The bundle's roster of managers
    /// may hold more.
    package static let trustBundleRootsMaximum = 8
    package static let trustBundleBytesMaximum = 9216
    package static let announcementBytesMaximum = 600
    package static let announcementEndpointsMaximum = 8
    package static let announcementExtensionsMaximum = 8
    package static let announcementLifeMaximum = MonotonicTime.Duration.seconds(3600)
    package static let tombstoneBytesMaximum = 256
    /// The maximum number of announcements in one instance's registration, one for each topic.
    package static let registrationAnnouncementsMaximum = 16
    package static let pathBytesMaximum = 4095

    // MARK: Configuration

    /// The maximum size of a config file.
    package static let configurationBytesMaximum = 65_536
    /// The maximum number of entries in one list of a config file.
    package static let configurationListMaximum = 256
    /// The maximum length of a workload's version string.
    package static let versionBytesMaximum = 64
    /// The maximum length of a socket path: Linux's PATH_MAX, without the terminating NUL.
    package static let socketPathBytesMaximum = 4_095

    // MARK: Node

    /// The maximum size of a frame on the node's and issuer's sockets. A registration carries several announcements.
    package static let nodeFrameBytesMaximum = 65_536

    // MARK: Runner

    /// The maximum size of a frame on the runner's socket. A frame may hold a spec, or the list of all managed workloads.
    package static let runnerFrameBytesMaximum = 4 << 20
    package static let runnerClientsMaximum = 64
    /// The size above which the runner's log is rotated.
    package static let runnerLogBytesMaximum = 1 << 20
    /// The maximum number of workloads that a host's runner manages.
    package static let managedWorkloadsMaximum = 4_096
    /// The time after which a runner exits if it has nothing to do, such as managing workloads, answering requests or sending alerts.
    package static let runnerIdleTimeout = MonotonicTime.Duration.seconds(5)
    /// The delay before restarting a program that has exited: the initial value, and the maximum after many consecutive exits.
    package static let restartPause = MonotonicTime.Duration.milliseconds(100)
    package static let restartPauseMaximum = MonotonicTime.Duration.seconds(60)
    /// The default time from the request to stop until SIGKILL.
    package static let endingDuration = MonotonicTime.Duration.seconds(30)

    // MARK: Programs started on request

    /// The maximum size of a request to start an additional program in a workload. The request holds the arguments and
    /// environment, of which the kernel accepts a few megabytes.
    package static let programOrderBytesMaximum = 8 << 20
    /// The maximum number of programs started on request, as by `mesh exec`, that run concurrently in one workload.
    package static let orderedProgramsMaximum = 128

    // MARK: Sessions: handshake

    /// The time allowed from connecting, or from the first byte, until the session is established.
    package static let handshakeTimeout = MonotonicTime.Duration.seconds(10)
    /// The maximum number of connections to one listener that have sent nothing yet: in total, and from one source.
    package static let silentConnectionsMaximum = 256
    package static let silentConnectionsOfOneSourceMaximum = 32
    /// The maximum number of connections that have sent their first handshake message but aren't established yet.
    package static let handshakesMaximum = 256
    /// The rate limit for new connections from one source: the burst, and the refill per second.
    package static let handshakesBurst = 256
    package static let handshakesPerSecond: UInt64 = 64
    /// The maximum number of sources whose connection rate is tracked.
    package static let handshakeSourcesMaximum = 1_024
    /// The number of first handshake messages that are remembered to detect replays. At the limit, the oldest half is discarded.
    package static let answeredFlightsMaximum = 4_096
    /// The maximum size of handshake messages 2 and 3, which is several times that of a leaf certificate with its chain.
    package static let handshakeMessageBytesMaximum = 8_192
    /// The maximum number of a sidecar's previous static keys that are still accepted in handshakes. A previous key is still
    /// needed, because its certificate is renewed when only half of its lifetime has passed.
    package static let replacedCredentialsMaximum = 8
    /// After this time, the session's keys are replaced by a new handshake inside the session. A session between nodes ends instead.
    package static let rekeyInterval = MonotonicTime.Duration.seconds(3_600)
    /// The number of records under one key, in either direction, that triggers a rekeying handshake. Noise's own limit is 2^64.
    package static let rekeyRecordsMaximum: UInt64 = 1 << 40
    /// The number of 16-byte blocks (128 GiB) under one AES-GCM key that triggers rekeying. At this volume, an eavesdropper's
    /// advantage in distinguishing the ciphertext from random data is 2^-63.
    package static let rekeyBlocksMaximum: UInt64 = 1 << 33
    /// The hard limit on 16-byte blocks under one AES-GCM key. If rekeying hasn't finished by then, the key encrypts and decrypts
    /// nothing more.
    package static let aesBlocksMaximum: UInt64 = 1 << 34
    /// The interval at which a session pings its peer. A session without streams may skip a few pings if it has recently heard
    /// from the peer.
    package static let pingDuration = MonotonicTime.Duration.seconds(15)
    /// The time without any input after which a session is considered lost.
    package static let silenceTimeout = MonotonicTime.Duration.seconds(45)
    /// The cap on TCP's retransmission timeout, if the kernel supports setting one. With a lower cap, TCP gives up before
    /// `silenceTimeout` has passed. With the default of 120 s, recovery from a network outage may take as long as the outage
    /// itself.
    package static let retransmissionDuration = MonotonicTime.Duration.seconds(4)

    // MARK: Flow logs

    /// The maximum number of files for an instance's flow records: the current file and its rotated predecessors.
    package static let recordFilesMaximum = 4

    // MARK: Sessions: records, frames, streams

    /// The maximum size of a session record, including its 2-byte length.
    package static let recordBytesMaximum = 65_535
    package static let sessionStreamsMaximum = 16_384
    package static let streamWindowInitialBytes = 256 << 10
    package static let streamWindowMaximumBytes = 4 << 20
    /// The maximum total growth of the flow-control windows of one session's streams.
    package static let sessionWindowGrowthBytesMaximum = 64 << 20
    /// The maximum number of bytes that one connection between two sidecars buffers, in total, for streams that aren't authorized yet.
    package static let sessionHeldBytesMaximum = 16 << 20
    /// A peer's session is closed if more than this many unsent bytes are queued for the peer. Queueing of payload stops far
    /// below this limit, but replies to the peer's frames are still queued.
    package static let linkUnsentBytesMaximum = 4 << 20
    /// A peer's session is closed if more than this many unsent bytes of state replication messages are queued for the peer. The
    /// limit is more than twice the largest message.
    package static let linkStateBytesMaximum = 256 << 20
    /// The largest payload that UDP over IPv4 carries.
    package static let datagramBytesMaximum = 65_507
    /// The maximum number of queued datagrams per UDP association and direction. At the limit, the oldest is dropped.
    package static let waitingDatagramsMaximum = 64
    /// The maximum number of ports in one CALLS frame (the ports that a caller wants) or VERDICTS frame (the reply). Further
    /// ports are left out of the frame, so flows to those ports aren't allowed.
    package static let statedPortsMaximum = 512
    /// The maximum length of a rule's text in a VERDICTS frame, which tells a caller which ports it may use. Longer texts are
    /// truncated.
    package static let ruleTextBytesMaximum = 96

    // MARK: User-space stack

    /// The maximum size of a message between the sidecar and the user-space stack: a datagram with its addresses.
    package static let stackMessageBytesMaximum = datagramBytesMaximum + 32
    /// The maximum number of TCP connections whose SYN the user-space stack holds back until the sidecar has decided on them.
    package static let stackHeldMaximum = 512
    /// The maximum size of a SYN segment that the user-space stack holds back: its headers, and a little TCP Fast Open data.
    package static let stackHeldBytesMaximum = 2_048
    /// The user-space TCP stack holds back a SYN until the sidecar decides on the connection. This is how long the stack waits
    /// for the sidecar's first answer.
    package static let stackAnswerTime = MonotonicTime.Duration.seconds(10)
    /// How long the user-space TCP stack holds back a connection's SYN in total, if the sidecar answers `wait` instead of deciding.
    package static let stackWaitTime = MonotonicTime.Duration.seconds(60)
    /// The maximum number of libslirp sockets. libslirp terminates its process if it runs out of file descriptors, so the
    /// process's own limit is higher by `stackDescriptorsSpare`.
    package static let stackFlowsMaximum = 5_120
    package static let stackDescriptorsSpare = 96
    /// The maximum number of (address, port) pairs that libslirp forwards to the sidecar. libslirp searches them linearly.
    package static let stackForwardsMaximum = 4_096
    /// The maximum number of fragmented datagrams that await reassembly. At the limit, the oldest is dropped.
    package static let stackPartialsMaximum = 8
    /// The maximum number of egress allowances (permissions to reach a destination outside the mesh).
    package static let stackAllowancesMaximum = 4_096
    /// The maximum number of networks and port ranges outside the mesh that a workload is allowed to reach. The list is searched
    /// linearly for each new flow.
    package static let stackRangesMaximum = 1_024
    /// The maximum number of UDP flows that leave the mesh, and the idle timeout of each.
    package static let stackAssociationsMaximum = 1_024
    package static let associationIdleTime = MonotonicTime.Duration.seconds(300)
    /// The minimum idle time before a UDP association may be evicted when there are too many.
    package static let associationIdleLeast = MonotonicTime.Duration.seconds(1)
    /// Refused connection attempts of the same kind are reported together. `stackRefusalsMaximum` is the number of kinds tracked
    /// at a time, and `stackRefusalTime` is the interval that one report covers.
    package static let stackRefusalsMaximum = 64
    package static let stackRefusalTime = MonotonicTime.Duration.seconds(1)
    /// The maximum number of messages between the user-space stack and the sidecar that are queued while their socket is full.
    /// The queue has room for a reset of every flow.
    package static let stackQueueMaximum = 8_192
    package static let stackQueueBytesMaximum = 4 << 20
    /// The maximum number of frames for the workload that are queued while the TAP device is full.
    package static let stackFramesMaximum = 1_024
}
