// What becomes of the slots that this host has: kept, changed to another version, handed over or ended.

import Primitives
import SidecarProtocol

extension HostPlacer {
    /// What runs here, and this sheet doesn't know, was started before this placer began.
    mutating func adopt(_ launches: [Slot: Launch]) {
        for (slot, launch) in launches where sheet.claims[slot] == nil {
            sheet.claims[slot] = HostSheet.Claim(
                epoch: launch.epoch, version: launch.version, standing: .starting)
            knowledge.doubts.insert(slot.workload)
        }
        // All at once, so that each decision below sees the state of every instance.
        for (slot, launch) in launches {
            guard var claim = sheet.claims[slot], claim.standing != .ending else { continue }
            // The runner has had a running program take the newer version over.
            if launch.version == wishes[slot.workload]?.version { claim.version = launch.version }
            guard launch.version == claim.version else { continue }
            claim.follow(launch, isLeaving: claim.standing == .leaving)
            sheet.claims[slot] = claim
        }
    }

    mutating func keepClaims(_ launches: [Slot: Launch], at now: MonotonicTime) -> [Order] {
        var orders: [Order] = []
        for slot in sheet.claims.keys.sorted() {
            guard let claim = sheet.claims[slot] else { continue }
            let launch = launches[slot]
            if let why = reasonToEnd(slot, claim, launch, at: now) {
                doubledSince[slot] = nil
                unstartedSince[slot] = nil
                // All see that it still runs, until it doesn't.
                sheet.claims[slot]?.standing = .ending
                sheet.claims[slot]?.statedSigns = nil
                if launch == nil { sheet.claims[slot] = nil }
                if let launch, launch.standing != .ending { orders.append(.end(slot, why: why)) }
            } else if let order = keep(slot, claim, launch, at: now) {
                orders.append(order)
            }
        }
        return orders
    }

    private mutating func keep(
        _ slot: Slot, _ known: HostSheet.Claim, _ launch: Launch?, at now: MonotonicTime
    ) -> Order? {
        var claim = known
        var isLeaving = spreading?.slot == slot
        if let wish = wishes[slot.workload], claim.version != wish.version {
            let (hasFailed, isNext) = (isInVain(launch, wish), isTurn(of: slot, launch, wish))
            // Where none is to be missing, the next one begins elsewhere before this one ends, as with a single one.
            let isNeeded = wish.mayMove && budget(of: wish)?.spared == 0
            isLeaving =
                isNext && launch?.standing == .ready && (wish.mayOverlap || isNeeded)
                && !facts.volumeWriters.contains(slot.workload) && mayGoElsewhere(slot, wish)
            // Nothing that works ends for a version whose image or program isn't here.
            let isPrepared =
                !facts.unprepared.contains(slot.workload) && facts.obstacles[slot.workload] == nil
            if isNext, !isLeaving, !hasFailed, isPrepared || launch == nil,
                mayTakeAway(slot, wish, isChange: true, at: now)
            {
                claim.version = wish.version
            }
        }
        defer { sheet.claims[slot] = claim }
        guard let launch, launch.version == claim.version else {
            (claim.standing, claim.isOnTrial, claim.statedSigns) = (.starting, false, nil)
            return .start(slot, epoch: claim.epoch, version: claim.version)
        }
        unstartedSince[slot] = nil
        if case .failing(let how) = launch.standing {
            sheet.refusals[slot.workload] = HostSheet.Refusal(
                version: claim.version, reason: "it fails here: \(how)", kind: .failing)
        }
        claim.follow(launch, isLeaving: isLeaving)
        return nil
    }

    /// Whether another host is to have the newer version ready before this one ends the older. One where that has failed
    /// counts: the older one goes on.
    private func mayGoElsewhere(_ slot: Slot, _ wish: PlacedWish) -> Bool {
        let loads = HostLoads(knowledge, sheet)
        return knowledge.living.contains { name in
            guard let host = knowledge.hosts[name]?.sheet else { return false }
            if host.claims[slot] != nil || hasFailed(wish, on: host) { return true }
            return isFit(host, for: wish) && loads.hasRoom(on: host, for: wish)
                && host.details.pressure == nil
        }
    }

    /// Why a slot isn't to go on here; nil where it is.
    private mutating func reasonToEnd(
        _ slot: Slot, _ claim: HostSheet.Claim, _ launch: Launch?, at now: MonotonicTime
    ) -> String? {
        if claim.standing == .ending || launch?.standing == .ending { return "it was told to end" }
        guard let wish = wishes[slot.workload] else { return nil }
        if wish.isRemoved { return "nobody wants it any more" }
        if wish.isForEachHost {
            let isRight = slot.number == 0 && !isLeaving(slot, sheet.host)
            return isRight ? nil : "this host isn't one for it any more"
        }
        if slot.number >= wish.count { return "fewer instances are wanted" }
        if !wish.place.home.isEmpty, wish.place.home != sheet.host {
            guard facts.leased.contains(slot.workload) || mayTakeAway(slot, wish, isChange: false, at: now)
            else { return nil }
            return "\(wish.place.home) is to run it"
        }
        // What is known from the disk alone ends nothing.
        let others = otherHolders(of: slot).filter {
            !knowledge.absent.contains($0) && !isLeased(slot.workload, on: $0)
        }
        if let winner = others.min(by: { precedes($0, $1, slot) }), precedes(winner, sheet.host, slot) {
            let since = doubledSince[slot] ?? now
            doubledSince[slot] = since
            // Another version has to show that it works, before the former one goes.
            if let other = self.claim(of: slot, by: winner),
                other.standing == .starting || other.isOnTrial && other.version != claim.version
            {
                doubledSince[slot] = now
            } else if now - since >= Limits.doubledSpan {
                return "\(winner) runs it"
            }
            wake(at: since + Limits.doubledSpan)
        } else {
            doubledSince[slot] = nil
        }
        return giveUp(slot, wish, launch, at: now)
    }

    /// What doesn't run here goes to another host, if there is one that may have it.
    private mutating func giveUp(
        _ slot: Slot, _ wish: PlacedWish, _ launch: Launch?, at now: MonotonicTime
    ) -> String? {
        let reason: String
        if let launch {
            // One of a former version changes, before it is anybody else's.
            guard case .failing(let how) = launch.standing, launch.version == wish.version else { return nil }
            reason = how
        } else {
            let since = unstartedSince[slot] ?? now
            unstartedSince[slot] = since
            guard now - since >= Limits.unstartedSpan else {
                wake(at: since + Limits.unstartedSpan)
                return nil
            }
            reason = "it couldn't be started"
        }
        guard knowledge.living.contains(where: { isFit(knowledge.hosts[$0]?.sheet, for: wish) }) else {
            return nil
        }
        let refusal = HostSheet.Refusal(
            version: wish.version, reason: "it failed here: \(reason)", kind: .failed)
        failures[slot.workload] = (refusal, now + Limits.failureRestSpan)
        sheet.refusals[slot.workload] = refusal
        return "it fails here, and another host may run it"
    }

    func hasFailed(_ wish: PlacedWish, on host: HostSheet) -> Bool {
        guard let refusal = host.refusals[wish.workload] else { return false }
        return refusal.version == wish.version && refusal.kind == .failed
    }

    func claim(of slot: Slot, by host: String) -> HostSheet.Claim? {
        host == sheet.host ? sheet.claims[slot] : knowledge.hosts[host]?.sheet.claims[slot]
    }

    /// Other hosts that have a slot and keep it, and live as far as is known, and those where it has run to its end.
    private func otherHolders(of slot: Slot) -> [String] {
        (knowledge.claimants[slot] ?? []).filter { host in
            guard let claim = claim(of: slot, by: host) else { return false }
            let mayLive = knowledge.living.contains(host) || knowledge.absent.contains(host)
            return claim.standing != .ending && mayLive
                || claim.standing == .completed && claim.version == wishes[slot.workload]?.version
        }
    }

    /// Whether another living host has an instance that is ready.
    package func isServedElsewhere(_ name: WorkloadName) -> Bool {
        (0..<max(1, wishes[name]?.count ?? 1)).contains { number in
            let slot = Slot(name, number)
            return (knowledge.claimants[slot] ?? []).contains { host in
                knowledge.living.contains(host) && claim(of: slot, by: host)?.isServing == true
            }
        }
    }

    func holders(of slot: Slot) -> [String] {
        let isOwn = sheet.claims[slot].map { $0.standing != .ending } ?? false
        return otherHolders(of: slot) + (isOwn ? [sheet.host] : [])
    }

    /// Whether a host has the better claim: one that stays before one that hands over, and who ran it before.
    private func precedes(_ one: String, _ other: String, _ slot: Slot) -> Bool {
        func order(_ host: String) -> (Int, UInt64, UInt64) {
            (
                isLeaving(slot, host) ? 1 : 0, claim(of: slot, by: host)?.epoch ?? .max,
                HostRanking.rank(host, for: slot)
            )
        }
        return order(one) < order(other)
    }

    /// Whether a host has a slot that it is to hand over.
    func isLeaving(_ slot: Slot, _ host: String) -> Bool {
        guard let known = host == sheet.host ? sheet : knowledge.hosts[host]?.sheet,
            let wish = wishes[slot.workload]
        else { return false }
        return known.duty == .drained && !wish.ignoresDuty || known.claims[slot]?.standing == .leaving
            || !wish.place.conditions.allSatisfy(known.meets)
    }
}

extension HostSheet.Claim {
    fileprivate mutating func follow(_ launch: HostPlacer.Launch, isLeaving: Bool) {
        standing = isLeaving && launch.standing == .ready ? .leaving : launch.claimed
        isOnTrial = launch.isOnTrial
        statedSigns = launch.signs == InstanceSigns(usualFor: standing) ? nil : launch.signs
    }
}

extension HostPlacer.Launch {
    /// As others are told.
    fileprivate var claimed: HostSheet.Claim.Standing {
        switch standing {
        case .ready: .ready
        case .completed: .completed
        case .ending: .ending
        case .starting, .failing: .starting
        }
    }
}
