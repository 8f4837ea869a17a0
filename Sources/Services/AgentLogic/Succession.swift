// Decides where, and with which data, a group goes on once a person has given its home up.

import Placement
import Workloads

package struct Succession {
    /// The loss that a person accepts.
    package enum Consent: Hashable, Sendable {
        case empty
        /// Nil accepts data whose age nobody knows.
        case older(seconds: Int?)
    }

    package enum Refusal: Error {
        /// An empty volume would bury this data.
        case hasData(VolumeCopies.Copy)
        case noData
        case tooOld(VolumeCopies.Copy)
        case noHome(HomeChoice.Refusal)
    }

    package let group: VolumeGroup
    package let home: String
    /// Nil where the group begins without data.
    package private(set) var data: VolumeCopies.Copy?
    /// Nil where the data needs none.
    package private(set) var consent: Consent?
    /// Whether the new home has to accept its directories as they are.
    package private(set) var needsAcceptance = false

    /// Nil where the group has to wait.
    package init?(of group: VolumeGroup, consent: Consent?, _ view: VolumeView) throws(Refusal) {
        guard group.fixedMount == nil else { return nil }
        self.group = group
        let others: [ViewedHost] = view.hosts.filter { $0.hostStatus.host != group.home }
        guard !group.volumes.isEmpty else {
            guard let free = try? HomeChoice.free(for: HomeGroup(group.members.map(\.spec)), others) else {
                return nil
            }
            home = free
            return
        }
        let copies: VolumeCopies = view.copies(of: group.volumes, home: group.home)
        if let copy = copies.successor(of: group.home, isCopied: group.copies > 1) {
            (home, data) = (copy.host, copy)
            return
        }
        switch consent {
        case nil: return nil
        case .empty?:
            if let other = copies.all.first(where: { $0.standing != .off && $0.host != group.home }) {
                throw .hasData(other)
            }
            do { home = try HomeChoice.free(for: HomeGroup(group.members.map(\.spec)), others) } catch {
                throw .noHome(error)
            }
        case .older?:
            guard let copy = copies.acceptable(but: group.home) else { throw .noData }
            guard copies.isAccepted(copy, by: consent) else {
                throw .tooOld(copy)
            }
            (home, data) = (copy.host, copy)
        }
        self.consent = consent
        needsAcceptance =
            (data?.held == nil || data?.lacking.isEmpty == false)
            && view.status(of: home)?.details.lineages != nil
    }

    /// A host that hears few others is likely to be cut off itself, while the service still runs at its home.
    package func needsConfirmation(among hosts: [ViewedHost]) -> Bool {
        hosts.isMinorityAlive && data?.held != nil
    }
}
