// Histories with fixed steps and a known outcome. The seed varies the order of the processes, their delays and what the disks lose.
// Each script ends with the usual healing, and all invariants hold throughout.

import Workloads

enum DomainScript: String, CaseIterable {
    /// A move whose command is killed while the service is stopping leaves the service running at its home.
    case killedMove
    /// The same holds if the command's host is cut off.
    case cutMove
    /// A home that boots from an older disk while the holder of its copy is off runs, and the holder sets its newer copy aside.
    case silentHolder
    /// With `takeover`, a home that boots without its data lets another host continue.
    case missingDisk
    /// A former home sets aside only the volumes that have writes after their last copy.
    case formerHome
    /// After `down`, a backup that is restored on the home wins over the newer copy.
    case backupOnHome
    /// The same holds for a restore on the host that has the copy.
    case backupOnHolder
    /// The other hosts hear a host that is restored from an older disk after it has run with its clock ahead.
    case olderThanClock
    /// After a takeover, the second service on a shared volume doesn't wait for an answer from the lost home.
    case sharedTakeover
    /// The other hosts hear a host that was declared off, and that is opened again by a command on itself.
    case openedByItself
    /// A service waits if its home returns with an older or an empty volume. A restore and an acceptance on a third host end the wait.
    case olderThenEmpty
    /// A drain fails if the other disks fill up during the stop, or if no other host answers. The service stays with its data.
    case failedDrain
    /// A holder keeps its older copy if its disk fills up at any step of a transfer.
    case fullTransfer
    /// The same holds if the holder is cut off.
    case cutTransfer
    /// The loss of the hosts that may not run a service with a lease neither stops that service nor blocks a new service.
    case uninvitedHosts
    /// After the home's loss, a restored backup wins over the newer copy. A minority of the hosts still needs `--yes` to start on it.
    case backupAfterLoss
    /// The same confirmation is needed if the service has no copies, so that the restored backup is its only other data.
    case backupWithoutCopies
    /// A backup from before a new volume is restored only with the file of its time, and only on a host that may run the service.
    case backupBeforeVolume
    /// A repeated restore resumes the service that an interrupted restore has paused.
    case interruptedRestore
    /// If the home is lost before a new volume is copied, the earlier copy is forecast, and is used with the user's consent.
    case gainedVolume
    /// A service that is removed, and applied again after the home's loss, starts on its copy.
    case removedService
    /// The same holds if the remaining service's volume was copied again in between.
    case removedThenCopied
    /// A service that gains a volume goes to its data. Volumes of two hosts are refused until a move has joined them.
    case joinedVolumes
    /// An automatic or manual rollback to a version with a volume returns the service to that volume's home, and its copies continue.
    case rollback
    /// With `sync`, a home that is cut off acknowledges nothing that its successor lacks.
    case isolatedSyncHome
    /// With `sync`, a copy that has fallen behind waits for a person.
    case copyBehind
    /// With `sync`, the voters refuse a takeover if the home has continued alone since that takeover began.
    case overtakenTakeover
    /// With `sync: strict`, nothing is acknowledged while no host has a copy, and the waiting service can be stopped.
    case strictWithoutCopy

    func scenario(seed: UInt64) -> DomainScenario {
        var data = VolumeDataSettings()
        data.copies =
            [.killedMove, .cutMove, .failedDrain, .joinedVolumes, .backupWithoutCopies].contains(self) ? 1 : 2
        data.takesOver = [.missingDisk, .sharedTakeover, .uninvitedHosts].contains(self)
        if [.isolatedSyncHome, .copyBehind, .overtakenTakeover].contains(self) {
            (data.sync, data.takesOver) = (.on, true)
        }
        if self == .strictWithoutCopy { data.sync = .strict }
        if [.backupOnHome, .backupOnHolder, .backupAfterLoss, .backupWithoutCopies, .backupBeforeVolume]
            .contains(self)
        {
            data.backup = DomainScenario.backup
        }
        let addsToFile: Bool = [.gainedVolume, .backupBeforeVolume, .joinedVolumes, .uninvitedHosts].contains(
            self)
        return DomainScenario(
            self, seed: seed, data, services: services, startingWith: addsToFile ? [["data"]] : services,
            uninvited: self == .uninvitedHosts ? [2, 3, 4] : [])
    }

    /// The volumes of each service at the end of the script.
    private var services: [[String]] {
        switch self {
        case .formerHome, .uninvitedHosts, .interruptedRestore, .removedService, .removedThenCopied:
            [["data"], ["files"]]
        case .sharedTakeover: [["data", "logs"], ["data"]]
        case .gainedVolume, .backupBeforeVolume: [["data", "files"]]
        case .joinedVolumes: [["data"], ["data", "files"]]
        default: [["data"]]
        }
    }
}

extension DomainWorld {
    func follow(_ script: DomainScript) {
        switch script {
        case .killedMove, .cutMove: breakMove(isCut: script == .cutMove)
        case .silentHolder: bootOlderWithoutHolder()
        case .missingDisk: bootWithoutData()
        case .olderThanClock: bootOlderAfterWrongClock()
        case .sharedTakeover: loseHomeOfSharedVolume()
        case .openedByItself: openAfterDeclaringOff()
        case .formerHome: loseHomeAfterWrites()
        case .backupOnHome, .backupOnHolder: restoreAfterDown(isOnHome: script == .backupOnHome)
        case .olderThenEmpty: bootWithOlderThenEmptyVolume()
        case .failedDrain: drainOntoFullDisks()
        case .fullTransfer, .cutTransfer: breakTransfers(isCut: script == .cutTransfer)
        case .uninvitedHosts: loseUninvitedHosts()
        case .backupAfterLoss, .backupWithoutCopies: restoreAfterLoss(hasCopy: script == .backupAfterLoss)
        case .backupBeforeVolume: restoreFromBeforeVolume()
        case .interruptedRestore: repeatInterruptedRestore()
        case .gainedVolume: loseHomeBeforeNewVolumeIsCopied()
        case .removedService, .removedThenCopied:
            loseHomeAfterRemovingService(isCopiedAgain: script == .removedThenCopied)
        case .joinedVolumes: shareVolumesOfTwoHosts()
        case .rollback: rollBackToVersionWithVolume()
        case .isolatedSyncHome: isolateSyncHome()
        case .copyBehind: loseHomeWhileAlone()
        case .overtakenTakeover: continueAloneDuringTakeover()
        case .strictWithoutCopy: loseCopiesUnderStrict()
        }
    }
}
