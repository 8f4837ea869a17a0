import Primitives

/// Limits of identity, sessions, topics, configuration and flows.
extension Limits {
    /// A name of a workload or namespace: one DNS label.
    package static let nameBytesMaximum = 63

    // MARK: Noise, identity, announcements

    /// A Noise message, handshake or record (§3).
    package static let noiseMessageBytesMaximum = 65_535
    package static let certificateBytesMaximum = 1024
    /// The limit for each list in a certificate: labels, topics, and an issuer's name patterns.
    package static let certificateListMaximum = 16
    /// A label's name, a label's value.
    package static let labelBytesMaximum = 63
    package static let topicNameBytesMaximum = 255
    /// How far a certificate's not-before is backdated, for peers whose clocks are slow.
    package static let certificateBackdating = MonotonicTime.Duration.seconds(300)
    package static let leafLifetime = MonotonicTime.Duration.seconds(3600)
    package static let issuerLifetime = MonotonicTime.Duration.seconds(90 * 86_400)
    /// The clock skew allowed for a peer's certificate; our own is allowed none.
    package static let peerClockSkew = MonotonicTime.Duration.seconds(30)
    /// Roots that a trust bundle holds at once.
    package static let trustBundleRootsMaximum = 8
    package static let trustBundleBytesMaximum = 9216
    package static let announcementBytesMaximum = 600
    package static let announcementEndpointsMaximum = 8
    package static let announcementExtensionsMaximum = 8
    package static let announcementLifeMaximum = MonotonicTime.Duration.seconds(3600)
    package static let tombstoneBytesMaximum = 256
    /// Announcements of one registration: topics of one instance.
    package static let registrationAnnouncementsMaximum = 16
    package static let pathBytesMaximum = 4095

    // MARK: Configuration

    /// A config file.
    package static let configurationBytesMaximum = 65_536
    /// Entries of one list of a config file.
    package static let configurationListMaximum = 256
    /// The text of a workload's version.
    package static let versionBytesMaximum = 64
    /// PATH_MAX of Linux, less its closing zero.
    package static let socketPathBytesMaximum = 4_095

    // MARK: Node

    /// A frame on the sockets of node and issuer. A registration carries several announcements.
    package static let nodeFrameBytesMaximum = 65_536

    // MARK: Runner

    /// A frame on the runner's socket: a spec, or the list of all managed workloads.
    package static let runnerFrameBytesMaximum = 4 << 20
    package static let runnerClientsMaximum = 64
    /// The runner's log; a longer one is rotated.
    package static let runnerLogBytesMaximum = 1 << 20
    /// Workloads that a host's runner manages.
    package static let managedWorkloadsMaximum = 4_096
    /// A runner that manages nothing, and is asked nothing, ends after this time.
    package static let runnerIdleTimeout = MonotonicTime.Duration.seconds(5)
    /// The delay between the end of a program and its next start: at first, and after many ends in a row.
    package static let restartPause = MonotonicTime.Duration.milliseconds(100)
    package static let restartPauseMaximum = MonotonicTime.Duration.seconds(60)
    /// The default time from the request to stop until SIGKILL.
    package static let endingDuration = MonotonicTime.Duration.seconds(30)

    // MARK: Programs by order

    /// An order for a program: its arguments and environment, of which the kernel accepts a few megabytes.
    package static let programOrderBytesMaximum = 8 << 20
    /// Ordered programs that run in one workload at once.
    package static let orderedProgramsMaximum = 128

    // MARK: Sessions: handshake

    /// From the first byte, or the connection, to an established session.
    package static let handshakeTimeout = MonotonicTime.Duration.seconds(10)
    /// Connections to one listener that have sent nothing yet: all of them, and of one source.
    package static let silentConnectionsMaximum = 256
    package static let silentConnectionsOfOneSourceMaximum = 32
    /// Connections beyond their first flight, and not established.
    package static let handshakesMaximum = 256
    /// Connections that one source may open at once, and each second after those.
    package static let handshakesBurst = 256
    package static let handshakesPerSecond: UInt64 = 64
    /// Sources whose connection rate is tracked.
    package static let handshakeSourcesMaximum = 1_024
    /// First flights that are remembered to detect replays; the oldest half is forgotten at once.
    package static let answeredFlightsMaximum = 4_096
    /// Messages 2 and 3 of a handshake; a leaf and its chain have room several times over.
    package static let handshakeMessageBytesMaximum = 8_192
    /// Replaced static keys that still answer. A leaf lives twice as long as it stays the newest.
    package static let replacedCredentialsMaximum = 8
    /// After this time, the session's keys are replaced by a new handshake inside the session.
    package static let rekeyInterval = MonotonicTime.Duration.seconds(3_600)
    /// Records under one key, in either direction, until a new handshake is begun. Noise ends at 2^64.
    package static let rekeyRecordsMaximum: UInt64 = 1 << 40
    /// The same for blocks of 16 bytes under a key of AESGCM, 128 GiB: whoever sees them all can tell them from random
    /// ones with a chance of 2^-63.
    package static let rekeyBlocksMaximum: UInt64 = 1 << 33
    /// Where that handshake doesn't come to its end in time, a key of AESGCM seals and opens nothing more.
    package static let aesBlocksMaximum: UInt64 = 1 << 34
    /// A session hears from its peer, or pings it, this often.
    package static let pingDuration = MonotonicTime.Duration.seconds(15)
    /// A session that has heard nothing for so long is lost.
    package static let silenceTimeout = MonotonicTime.Duration.seconds(45)
    /// Lost segments are retransmitted within this time, if the kernel supports that. Any less, and TCP gives up before
    /// `silenceTimeout` has passed; by its default, 120 s, a network that is back may go unnoticed for as long as it
    /// was away.
    package static let retransmissionDuration = MonotonicTime.Duration.seconds(4)

    // MARK: Records of flows

    /// Files that an instance's records are kept in: the one that is written, and its older ones.
    package static let recordFilesMaximum = 4

    // MARK: Sessions: records, frames, streams

    /// A record with its two bytes of length.
    package static let recordBytesMaximum = 65_535
    package static let sessionStreamsMaximum = 16_384
    package static let streamWindowInitialBytes = 256 << 10
    package static let streamWindowMaximumBytes = 4 << 20
    /// By how much the windows of one session may have grown, all together.
    package static let sessionWindowGrowthBytesMaximum = 64 << 20
    /// Bytes that one session holds for streams that aren't attached yet, all together.
    package static let sessionHeldBytesMaximum = 16 << 20
    /// Bytes that may wait for a peer that doesn't read. Payload stops far below; answers to its frames don't.
    package static let linkUnsentBytesMaximum = 4 << 20
    /// The same limit for messages to the peer's replica of a state: more than two of the largest.
    package static let linkStateBytesMaximum = 256 << 20
    /// The largest payload that UDP over IPv4 carries.
    package static let datagramBytesMaximum = 65_507
    /// Datagrams that wait on one association, in each direction; the oldest is dropped.
    package static let waitingDatagramsMaximum = 64
    /// Ports in one CALLS or VERDICTS; those beyond aren't stated, and so not allowed.
    package static let statedPortsMaximum = 512
    /// The rule's text in VERDICTS; longer ones are cut.
    package static let ruleTextBytesMaximum = 96

    // MARK: User-space stack

    /// A message between sidecar and user-space stack: a datagram with its addresses.
    package static let stackMessageBytesMaximum = datagramBytesMaximum + 32
    /// Connections whose first segment waits for the sidecar's answer.
    package static let stackHeldMaximum = 512
    /// A first segment that is held: headers, and a little of fast open's data.
    package static let stackHeldBytesMaximum = 2_048
    /// How long the sidecar may take to answer at all.
    package static let stackAnswerTime = MonotonicTime.Duration.seconds(10)
    /// How long a connection is held once the sidecar has said `wait`.
    package static let stackWaitTime = MonotonicTime.Duration.seconds(60)
    /// Sockets of libslirp. It ends its process when it finds no descriptor, so this stays well below the
    /// process's own limit, which is `stackDescriptorsSpare` higher.
    package static let stackFlowsMaximum = 5_120
    package static let stackDescriptorsSpare = 96
    /// Entries of (address, port) that libslirp hands over to the sidecar; it searches them one by one.
    package static let stackForwardsMaximum = 4_096
    /// Datagrams of which fragments wait for the rest; the oldest gives way.
    package static let stackPartialsMaximum = 8
    /// Permissions to leave the mesh.
    package static let stackAllowancesMaximum = 4_096
    /// The same for networks and ranges of ports, with which a new flow is compared one by one.
    package static let stackRangesMaximum = 1_024
    /// UDP flows that leave the mesh, and how long one lasts without a datagram.
    package static let stackAssociationsMaximum = 1_024
    package static let associationIdleTime = MonotonicTime.Duration.seconds(300)
    /// How long an idle UDP association lasts at least, if there are too many.
    package static let associationIdleLeast = MonotonicTime.Duration.seconds(1)
    /// Refused attempts that are counted together: kinds at once, and for how long.
    package static let stackRefusalsMaximum = 64
    package static let stackRefusalTime = MonotonicTime.Duration.seconds(1)
    /// Messages to the other end that wait for room in the socket: a reset of each flow, and more.
    package static let stackQueueMaximum = 8_192
    package static let stackQueueBytesMaximum = 4 << 20
    /// Frames to the workload that wait for room in the TAP.
    package static let stackFramesMaximum = 1_024
}
