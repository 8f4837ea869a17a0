// Validates and stores deployment orders (decisions to run or stop a workload), and passes them to the scheduler. The orders come
// from the `mesh` command, from disk, or from the store that the domain's hosts share.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension PlacementContext {
    func currentDeploymentOrder(of name: WorkloadName) -> PlacementOrder? {
        orders[PlacementOrder.storeKey(of: name)]?.order
    }

    /// Returns the stored deployment order with the smallest key that is greater than `key`. The search covers each workload's
    /// current order and its previous order.
    func nextDeploymentOrderEntry(afterKey key: String) -> (key: String, value: [UInt8])? {
        allKeys.filter { $0 > key }.min().flatMap { next in
            encodedDeploymentOrder(forStoreKey: next).map { (next, $0) }
        }
    }

    var allKeys: [String] { orders.keys + formerOrders.keys.map { PlacementOrder.formerPrefix + $0 } }

    func encodedDeploymentOrder(forStoreKey key: String) -> [UInt8]? {
        guard key.hasPrefix(PlacementOrder.formerPrefix) else { return orders[key]?.bytes }
        return formerOrders[String(key.dropFirst(PlacementOrder.formerPrefix.count))]
    }

    // MARK: Orders from the mesh command

    /// Validates a deployment order, and returns it in the form in which it would be stored.
    func validateAndNormalizeOrder(_ bytes: [UInt8]) throws(RunnerFailure) -> (
        order: PlacementOrder, bytes: [UInt8]
    ) {
        var order = try decodeOrderRequiringFullSpec(bytes)
        // An order that applies only on this host may hold the host's own settings. Store such an order without the host's name,
        // so that it still applies after the host is renamed.
        if scope == .host, case .host(_, let duty, let labels) = order.subject {
            order.subject = .host("", duty: duty, labels: labels)
        }
        let known = orders[order.key]
        let isChange = known.map { order.hasDifferentSpec(from: $0.order) } ?? false
        if let known, scope == .domain, known.order.issuedAt >= order.issuedAt,
            !isSignedByRevokedKey(known.bytes)
        {
            throw RunnerFailure(
                "another host made a conflicting change", fix: "check mesh ps --wide and try again")
        }
        // If the workload's spec is unchanged, reuse the timestamp from the stored order. Stopping the workload then normally
        // changes only one byte of the file that stores the order.
        if let known, scope == .host, !isChange, !hasPresignedFallback(for: known.order) {
            order.issuedAt = known.order.issuedAt
        }
        return (order, scope == .host ? order.encodedUnsigned() : bytes)
    }

    /// Saves to disk those deployment orders in `batch` that start a workload. If a write fails, reverts the files that were
    /// already written, so that they match the orders currently in effect.
    func saveRunOrdersOrRollBack(_ batch: [(order: PlacementOrder, bytes: [UInt8])], at now: MonotonicTime)
        throws(RunnerFailure)
    {
        var saved: [String] = []
        for (order, bytes) in batch {
            guard case .run(_, false, _) = order.subject else { continue }
            do throws(RunnerFailure) { try files.save(bytes, as: order.key) } catch {
                for key in saved {
                    if let current = orders[key]?.bytes {
                        files.saveOrScheduleRetry(current, as: key, at: now)
                    } else {
                        files.removeOrder(forKey: key)
                    }
                }
                throw error
            }
            saved.append(order.key)
        }
    }

    @discardableResult
    func acceptSubmittedDeploymentOrder(_ given: [UInt8], at now: MonotonicTime) throws(RunnerFailure)
        -> PlacementOrder
    {
        let (order, bytes): (PlacementOrder, [UInt8]) = try validateAndNormalizeOrder(given)
        let known = orders[order.key]
        let isChange: Bool = known.map { order.hasDifferentSpec(from: $0.order) } ?? false
        switch order.subject {
        case .remove(let name) where scope == .host:
            removeDeploymentOrders(of: name)
            passDeploymentOrderToPlacer(order, isSubmittedHere: true)
            return order
        case .run(_, false, _), .host: try files.save(bytes, as: order.key)
        case .run, .remove: files.saveOrScheduleRetry(bytes, as: order.key, at: now)
        }
        if let known, isChange { savePreviousDeploymentOrder(known.bytes, forKey: order.key, at: now) }
        store?.enqueueWrite(order.key, bytes)
        activateDeploymentOrder(order, bytes, isSubmittedHere: true)
        return order
    }

    /// Stores `bytes` as a workload's previous deployment order, at the request of the `mesh` command. For example, this may be
    /// the order to fall back to, or an order that was signed again with another key.
    func acceptSubmittedPreviousOrder(_ bytes: [UInt8], at now: MonotonicTime) throws(RunnerFailure) {
        savePreviousDeploymentOrder(bytes, forKey: try decodeOrderRequiringFullSpec(bytes).key, at: now)
    }

    /// Decodes and verifies a deployment order. Throws if the order has only the unencrypted fields of its spec (an outline).
    /// Signing such an order again would replace the full spec with those fields.
    func decodeOrderRequiringFullSpec(_ bytes: [UInt8]) throws(RunnerFailure) -> PlacementOrder {
        let order = try decodeAndVerifyDeploymentOrder(bytes)
        guard let spec = order.spec, spec.isOutline else { return order }
        throw RunnerFailure(
            "this host has no key for the secrets of \(spec.workload) yet",
            fix: "try again while a host that may run the workload is up, or apply its file here")
    }

    func savePreviousDeploymentOrder(_ bytes: [UInt8], forKey key: String, at now: MonotonicTime) {
        formerOrders[key] = bytes
        recomputeFallbackOrder(forKey: key)
        // Skip the fsync for an order of the domain, because the store that the hosts share also gets that order.
        files.saveOrScheduleRetry(
            bytes, as: PlacementOrder.formerPrefix + key, isSynced: store == nil, at: now)
        store?.enqueueWrite(PlacementOrder.formerPrefix + key, bytes)
    }

    /// Drops this host's local deployment of a workload, because the domain's hosts now manage the workload together. The
    /// workload keeps running.
    func handOverLocalWorkloadToDomain(_ name: WorkloadName) {
        removeDeploymentOrders(of: name)
        placer.forgetWorkloadLeavingInstances(name)
        updates.setImageUpdateSchedule(of: name, fromDeployment: nil)
        isOutdated = true
    }

    private func removeDeploymentOrders(of name: WorkloadName) {
        let key = PlacementOrder.storeKey(of: name)
        orders[key] = nil
        formerOrders[key] = nil
        works[name] = nil
        fallbacks[name] = nil
        facts.setbacks.removeAll { $0.workload == name }
        files.removeOrder(forKey: key)
        files.removeOrder(forKey: PlacementOrder.formerPrefix + key)
    }

    // MARK: Orders from the disk and from other hosts

    func loadDeploymentOrdersFromDisk(log: (String) -> Void) {
        for (key, bytes) in files.load() {
            if scope == .domain, let other = PlacementOrder(accepted: bytes)?.domain,
                let own = try? trust.loadCurrentVerifier().bundle.id, other != own
            {
                // This deployment order belongs to a domain that this host has left, so delete it.
                files.removeOrder(forKey: key)
            } else if key.hasPrefix(PlacementOrder.formerPrefix) {
                formerOrders[String(key.dropFirst(PlacementOrder.formerPrefix.count))] = bytes
            } else if isSignedByRevokedKey(bytes), let order = PlacementOrder(accepted: bytes) {
                activateDeploymentOrder(order, bytes)
            } else {
                do throws(RunnerFailure) {
                    activateDeploymentOrder(try decodeAndVerifyDeploymentOrder(bytes), bytes)
                } catch {
                    log(
                        "\(paths.deploymentOrderFile(key, scope)) ignored: \(error); "
                            + "the deployment settings in this file were not restored")
                }
            }
        }
    }

    /// Creates, stores and applies a deployment order that applies on this host only. Used for workloads that the `mesh` command
    /// didn't submit, such as the gateway, or an instance that was found on disk without an order.
    func createLocalDeploymentOrder(_ spec: WorkloadSpec, isStopped: Bool, at now: MonotonicTime) {
        let order = PlacementOrder(
            domain: nil, issuedAt: WallTime.current(), subject: .run(spec, isStopped: isStopped, turn: 0))
        files.saveOrScheduleRetry(order.encodedUnsigned(), as: order.key, at: now)
        activateDeploymentOrder(order, order.encodedUnsigned())
    }

    func receiveOrderFromSharedStore(_ bytes: [UInt8], under key: String, at now: MonotonicTime)
        throws(RunnerFailure)
    {
        if key.hasPrefix(PlacementOrder.formerPrefix), bytes == self.encodedDeploymentOrder(forStoreKey: key)
        {
            return
        }
        let trust = try trust.loadCurrentVerifier()
        do throws(PlacementOrderError) {
            if let step = try disputes.resolveStoredOrder(
                bytes, forKey: key, currentOrders: orders, verifier: trust)
            {
                applyOrderConflictResolution(step, at: now)
            }
        } catch { throw RunnerFailure(error) }
    }

    /// Verifies the stored deployment orders again, because the domain's trusted root keys or its revocations may have changed.
    func reverifyDeploymentOrdersIfDue(at now: MonotonicTime) {
        guard store != nil, nextRevalidationAt <= now, let trust = try? trust.loadCurrentVerifier() else {
            return
        }
        nextRevalidationAt = now + Limits.heartbeatInterval / 2
        for step in disputes.reverifyDeploymentOrders(current: orders, verifier: trust, at: now) {
            applyOrderConflictResolution(step, at: now)
        }
        let orphans = disputes.keysStuckWithRevokedSignature(at: now).sorted().compactMap {
            key -> DeploymentProblemReport? in
            guard let order = orders[key]?.order, let name = order.spec?.workload else { return nil }
            return DeploymentProblemReport(name, version: order.version, .orphaned)
        }
        guard orphans != facts.setbacks.filter({ $0.cause == .orphaned }) else { return }
        facts.setbacks = facts.setbacks.filter { $0.cause != .orphaned } + orphans
        isOutdated = true
    }

    /// Carries out one step in resolving a conflict between deployment orders. The step either writes an order back to the store
    /// that the hosts share, or puts an order into effect. The order's file isn't synced to disk, because other hosts have the
    /// order too.
    private func applyOrderConflictResolution(
        _ step: DeploymentOrderConflictResolver.ResolutionAction, at now: MonotonicTime
    ) {
        switch step {
        case .write(let key, let bytes): store?.enqueueWrite(key, bytes)
        case .follow(let key, let order, let bytes):
            files.saveOrScheduleRetry(bytes, as: key, isSynced: false, at: now)
            seals.sealing.markStoreKeyForEncryptionCheck(key)
            guard key != order.key else { return activateDeploymentOrder(order, bytes) }
            formerOrders[order.key] = bytes
            recomputeFallbackOrder(forKey: order.key)
        }
    }

    private func isSignedByRevokedKey(_ bytes: [UInt8]) -> Bool {
        scope == .domain && (try? trust.loadCurrentVerifier())?.isSigningKeyRevoked(ofOrder: bytes) == true
    }

    func activateDeploymentOrder(
        _ order: PlacementOrder, _ bytes: [UInt8], isSubmittedHere isNew: Bool = false
    ) {
        let known = orders.updateValue((order, bytes), forKey: order.key)?.order
        passDeploymentOrderToPlacer(order, isSubmittedHere: isNew)
        recomputeFallbackOrder(forKey: order.key)
        guard let known, let name = known.spec?.workload, isNew || order.hasDifferentSpec(from: known) else {
            return
        }
        facts.setbacks.removeAll { $0.workload == name }
        if !isNew, order.issuedAt < known.issuedAt {
            facts.setbacks.append(DeploymentProblemReport(name, version: known.version, .undone))
        } else if known.origin?.host == host, order.overwritesConcurrentSpecChange(known),
            let other = order.origin?.host
        {
            facts.setbacks.append(
                DeploymentProblemReport(name, version: known.version, .overridden(by: other)))
        }
    }

    func decodeAndVerifyDeploymentOrder(_ bytes: [UInt8]) throws(RunnerFailure) -> PlacementOrder {
        guard scope == .domain else {
            if let order = try? PlacementOrder(unsigned: bytes) { return order }
            throw RunnerFailure(
                "the deployment data is corrupt or from a newer release",
                fix: "install the same version of mesh and mesh-runner")
        }
        let trust = try trust.loadCurrentVerifier()
        do throws(PlacementOrderError) { return try trust.decodeAndVerifyOrder(bytes) } catch {
            throw RunnerFailure(error)
        }
    }

    // MARK: Passing deployment orders to the scheduler

    /// Updates the inputs of the scheduler (`placer`) from a deployment order.
    ///
    /// - Parameter isNew: whether the order was submitted on this host. If so, this host chooses the hosts for the workload's
    ///   instances.
    private func passDeploymentOrderToPlacer(_ order: PlacementOrder, isSubmittedHere isNew: Bool) {
        isOutdated = true
        switch order.subject {
        case .run(let spec, let isStopped, let turn):
            if !spec.isOutline { setCurrentJobRunInLedger(spec.jobRunID(forTurn: turn), of: spec.workload) }
            refreshOriginalDirectoryUse(of: spec)
            facts.restartsInPlace.remove(spec.workload)
            if order.restartsInPlace { facts.restartsInPlace.insert(spec.workload) }
            if scope == .domain, spec.composeOrigin?.project.namespace == spec.workload.namespace {
                spec.composeOrigin?.project.saveAsNamespaceOwnerIfChanged(paths)
            }
            let work = placedWorkload(for: spec, version: order.version, isStopped: isStopped)
            works[spec.workload] = work
            updates.setImageUpdateSchedule(of: spec.workload, fromDeployment: work.shouldRun ? order : nil)
            var placed = SchedulingSpec(work)
            placed.ignoresDuty = scope == .host && IdentityPattern.meshOwn.matches(spec.workload)
            placer.updateSpec(placed, wasAppliedHere: isNew)
            facts.obstacles[spec.workload] = scope == .domain ? ineligibilityReason(for: spec) : nil
            // Check now which of the workload's images this host has. Otherwise a prediction of where the workload will run would
            // treat the images as missing until the next periodic check.
            if scope == .domain { refreshImageAvailability(of: spec) }
            // Check immediately which volumes this host stores, because the workload's volumes may have just been moved here.
            if !spec.volumes.isEmpty { store?.nextCheckAt = MonotonicTime.current() }
            changed.insert(spec.workload)
            if !IdentityPattern.meshOwn.matches(spec.workload),
                let portRelay = self.currentDeploymentOrder(of: spec.workload.portRelay)
            {
                passDeploymentOrderToPlacer(portRelay, isSubmittedHere: false)
            }
        case .remove(let name):
            var placed = SchedulingSpec(workload: name, version: 0)
            placed.isRemoved = true
            placer.updateSpec(placed)
            works[name] = nil
            setCurrentJobRunInLedger(nil, of: name)
            facts.obstacles[name] = nil
            fallbacks[name] = nil
            updates.setImageUpdateSchedule(of: name, fromDeployment: nil)
            changed.insert(name)
        case .host(host, _, _) where refersToRemovedHostOfSameName(order):
            store?.nextCheckAt = MonotonicTime.current()
            facts.duty = .open
            facts.labels = [:]
            placer.advanceReportedStartTime(past: order.lostHostCutoffMilliseconds)
        case .host(let name, let duty, let labels) where name == host || scope == .host:
            facts.duty = HostStatus.SchedulingStatus(rawValue: duty) ?? .cordoned
            facts.labels = labels
            guard scope == .host else { return }
            for (order, _) in orders.values where order.spec != nil {
                passDeploymentOrderToPlacer(order, isSubmittedHere: false)
            }
        case .host(let name, PlacementOrder.removedDuty, _):
            placer.removeHost(name, unlessRestartedAfter: order.lostHostCutoffMilliseconds)
        case .host(let name, _, _):
            // The host may be scheduled again, so give its last status to the scheduler once more. That status may have arrived
            // while the host was still excluded, and the host doesn't resend an unchanged status.
            guard placer.readmitHost(name), let status = store?.statuses[name] else { return }
            placer.recordHostStatus(status, at: MonotonicTime.current())
        }
    }

    private func placedWorkload(for spec: WorkloadSpec, version: UInt64, isStopped: Bool)
        -> DeployedWorkloadList.PlacedWorkload
    {
        var work = DeployedWorkloadList.PlacedWorkload(spec.workload)
        work.version = version
        work.source = spec.source
        work.volumes = spec.volumes
        work.placement = spec.placement
        work.needs = spec.needs
        if isStopped || isPortRelayReplacedByGateway(spec) { work.placement.count = .number(0) }
        // Stop a scheduled workload before replacing it, so that its next run starts on the same host as the last.
        if spec.schedule.isSet { work.placement.endsFirst = true }
        if scope == .host {
            // A host outside a domain can run a project file that was written for several hosts. So ignore which host the file
            // names for storing the volumes. Also drop each placement condition that tests a label that this host doesn't have.
            work.placement.conditions.removeAll { facts.labels[$0.label] == nil }
            work.placement.home = ""
        }
        return work
    }

    /// Returns whether the workload should be running, or is stopped only until some command has finished.
    func shouldRunNowOrAfterPause(_ name: WorkloadName) -> Bool {
        works[name]?.shouldRun == true || currentDeploymentOrder(of: name)?.isPause == true
    }

    /// Returns whether the spec is for a port relay: a workload that opens another workload's published ports on hosts of earlier
    /// releases. This host needs no port relay, because its gateway sidecar opens those ports.
    func isPortRelayReplacedByGateway(_ spec: WorkloadSpec) -> Bool {
        IdentityPattern.meshOwn.matches(spec.workload)
            && orders.values.contains { order, _ in
                order.spec.map { !$0.published.isEmpty && $0.workload.portRelay == spec.workload } ?? false
            }
    }

    /// The deployment orders of the workloads that publish ports, and that should be running or are only paused.
    var ordersWithOpenPorts: [PlacementOrder] {
        orders.values.map(\.order).filter { order in
            order.spec.map { !$0.published.isEmpty && shouldRunNowOrAfterPause($0.workload) } ?? false
        }
    }
}

extension RunnerFailure {
    fileprivate init(_ error: PlacementOrderError) {
        self.init("cannot apply the deployment change: \(error)", fix: "")
    }
}
