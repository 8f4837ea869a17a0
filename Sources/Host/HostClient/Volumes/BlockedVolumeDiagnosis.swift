// Describes a blocked volume, and how the user can unblock it. A volume is blocked if it doesn't contain the data that its
// service last had. No program may start on such a volume.

import AgentLogic
import HostSupport
import Orders
import Placement
import Workloads

package struct BlockedVolumeDiagnosis {
    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    package let hold: VolumeIdentityRecord.StartBlocker
    /// The user's directory if the volume is a bind mount; otherwise empty.
    package let location: String
    private let disks: [String]
    /// The host that stores the volume; empty if the volume's service is deployed on this host alone.
    private let home: String
    private let copies: VolumeDataRanking
    private let copy: VolumeDataRanking.DataLocation?
    /// Whether another host has since taken over storing the volume, and has used it. This can happen, for example, after a
    /// restore on the other side of a network partition.
    private let hasLaterHome: Bool

    /// Describes the first of `volumes` that is blocked on the host `home`. A volume is blocked if it lacks the data that its
    /// service last had. Returns nil if none is blocked, or if `home` isn't responding.
    package init?(among volumes: [String], home: String, _ hosts: DomainHosts) throws(CommandError) {
        guard !volumes.isEmpty else { return nil }
        let own: String = try hosts.placedWorkloads().host
        let isHere: Bool = home.isEmpty || home == own
        let published: [String: VolumeIdentityRecord]? =
            isHere
            ? nil
            : try hosts.allHosts().first { $0.hostStatus.host == home && $0.isAlive }?.hostStatus.details
                .lineages
        let local = VolumeLineageStore(paths: hosts.runner.paths)
        let records = volumes.lazy.map { ($0, isHere ? local.record(of: $0) : published?[$0]) }
        guard let (volume, record) = records.first(where: { $0.1?.hold != nil }), let record,
            let hold = record.hold
        else { return nil }
        self.volume = volume
        self.hold = hold
        self.home = home
        location = record.location
        disks = record.disks
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        copies = view.rankedCopies(of: [volume], homeHost: home)
        copy = view.bestCopyToRestore(of: [volume], homeHost: home)
        let epoch: UInt64? = record.lineage?.point.epoch
        hasLaterHome = view.hosts.map(\.hostStatus).contains { other in
            guard let epoch, other.host != (home.isEmpty ? own : home), other.volumes.contains(volume) else {
                return false
            }
            return (other.details.lineages?[volume]?.lineage?.point.epoch ?? 0) > epoch
        }
    }

    /// Whether this directory is the only known version of the volume, so that no host has data to compare it with.
    package var isOnlyVersion: Bool {
        hold.host.isEmpty && hold.reason != .unreadable && copy == nil
            && !copies.hasDataPreparedForStart(excludingHost: home)
            && !hasLaterHome
    }

    /// Why the volume is blocked, such as `shop/data on a is empty, but previously had files`.
    package var reason: String {
        let subject: String =
            volume + (location.isEmpty ? "" : " (\(location))") + (home.isEmpty ? "" : " on \(home)")
        switch hold.reason {
        case .missing:
            return "\(subject) is missing"
                + (copy == nil && !hold.host.isEmpty ? ", and was on \(hold.host)" : "")
        case .foreign: return "\(subject) is not the directory that held the volume's data"
        case .unmounted:
            return
                "\(subject) lacks the disk that was mounted at \(disks.map { "." + $0 }.joined(separator: " or "))"
        case .older: return "\(subject) has reverted to an older state"
        case .emptied: return "\(subject) is empty, but previously had files"
        case .behind: return "\(subject) lacks writes that \(hold.host) has"
        case .unreadable: return "\(subject) can't be examined; see the runner's log on that host"
        }
    }

    package var advice: [String] {
        // If the directory merely lacks recent writes (`behind`) or was emptied, it normally still has mesh's marker. The marker
        // shows that the right disk is mounted.
        let mayLackDisk: Bool = ![.behind, .emptied].contains(hold.reason)
        let mount: [String] =
            mayLackDisk ? ["if a disk isn't mounted, mount it, and the service resumes automatically"] : []
        let accept: String =
            hold.reason == .missing ? "to start without data" : "to continue with the directory as it is"
        var choices: [String] = [
            "from a backup: mesh volume restore \(volume) FILE, or with --backup",
            "\(accept): mesh volume accept \(volume)",
        ]
        if let copy {
            let silence: String = copy.standing == .here ? "" : "once that host is reachable, "
            choices = [
                "\(copy.host) has a copy, which \(copies.ageDescription(of: copy)); "
                    + "\(silence)to continue from that copy: mesh volume restore \(volume)",
                "\(accept), and set that copy aside: mesh volume accept \(volume)",
            ]
        }
        // If the volume is a directory in the user's project (a bind mount), suggest mounting a disk last, unless a disk is known
        // to be unmounted. Users replace project directories more often than they mount disks there.
        return location.isEmpty || hold.reason == .unmounted ? mount + choices : choices + mount
    }
}
