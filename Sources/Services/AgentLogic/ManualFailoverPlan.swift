// Plans the failover after a user has declared the host that stores a `VolumeGroup` lost. Decides on which host the group's
// services continue, and with which copy of their data.

import Placement
import Workloads

package struct ManualFailoverPlan {
    /// The data loss that the user accepts.
    package enum AcceptedDataLoss: Hashable, Sendable {
        case empty
        /// The user accepts data that is at most `seconds` old. With nil, data of unknown age is accepted.
        case older(seconds: Int?)
    }

    package enum FailoverRefusal: Error {
        /// The user chose to start with empty volumes, but that would supersede the data that still exists at this location.
        case hasData(VolumeDataRanking.DataLocation)
        case noData
        case tooOld(VolumeDataRanking.DataLocation)
        case noHome(HomeHostSelector.SelectionError)
    }

    package let group: VolumeGroup
    package let home: String
    /// The copy of the volumes with which the services continue; nil if they start without data.
    package private(set) var data: VolumeDataRanking.DataLocation?
    /// The data loss that the user accepted, if this plan relies on that acceptance. Otherwise nil.
    package private(set) var consent: AcceptedDataLoss?
    /// Whether the new home host must be told to accept the current contents of its volume directories as the valid data.
    package private(set) var needsAcceptance = false

    /// Chooses the new host for the group's volumes, and the data to continue with. Returns nil if the group can't fail over yet.
    ///
    /// - Parameter consent: the data loss that the user accepts. The initializer throws if the user's choice can't be carried out.
    package init?(of group: VolumeGroup, consent: AcceptedDataLoss?, _ view: VolumePlacementView)
        throws(FailoverRefusal)
    {
        guard group.fixedMount == nil else { return nil }
        self.group = group
        let others: [HostStatusAndLiveness] = view.hosts.filter { $0.hostStatus.host != group.home }
        guard !group.volumes.isEmpty else {
            guard
                let free = try? HomeHostSelector.leastLoadedHost(
                    for: SharedHomeHostGroup(group.members.map(\.spec)), others)
            else {
                return nil
            }
            home = free
            return
        }
        let copies: VolumeDataRanking = view.rankedCopies(of: group.volumes, homeHost: group.home)
        if let copy = copies.copyForUnconfirmedFailover(
            lostHome: group.home, hasConfiguredCopies: group.copies > 1)
        {
            let chosen: VolumeDataRanking.DataLocation = view.preferringCopyInSync(
                to: copy, of: group, among: copies)
            (home, data) = (chosen.host, chosen)
            return
        }
        switch consent {
        case nil: return nil
        case .empty?:
            if let other = copies.all.first(where: { $0.standing != .off && $0.host != group.home }) {
                throw .hasData(other)
            }
            do {
                home = try HomeHostSelector.leastLoadedHost(
                    for: SharedHomeHostGroup(group.members.map(\.spec)), others)
            } catch {
                throw .noHome(error)
            }
        case .older?:
            guard let copy = copies.bestAcceptableCopy(excludingHost: group.home) else { throw .noData }
            guard copies.isDataLossAccepted(for: copy, by: consent) else {
                throw .tooOld(copy)
            }
            (home, data) = (copy.host, copy)
        }
        self.consent = consent
        needsAcceptance =
            (data?.held == nil || data?.lacking.isEmpty == false)
            && view.status(of: home)?.details.lineages != nil
    }

    /// Returns whether the user must confirm the failover. If this host reaches only a minority of the hosts, it is probably the
    /// partitioned one, and the service is still running on its home host.
    package func needsUserConfirmation(knownHosts hosts: [HostStatusAndLiveness]) -> Bool {
        // A restored volume doesn't show that the home host is off, so it needs the same confirmation as a copy.
        guard hosts.isMinorityAlive, let data else { return false }
        return data.held != nil || consent == nil
    }
}
