// GEOSEARCH, GEORADIUS and their variants (Redis's geo.c). Unsorted results are grouped by geohash cell, and the cells searched
// differ from Redis's.

extension Keyspace {
    /// The variant of the search command, including how its centre is given.
    struct GeoCommandVariant: OptionSet {
        let rawValue: UInt8
        /// The centre is given as coordinates (`byPlace`, GEORADIUS) or as a member (`byMember`, GEORADIUSBYMEMBER).
        static let byPlace = GeoCommandVariant(rawValue: 1)
        static let byMember = GeoCommandVariant(rawValue: 2)
        static let search = GeoCommandVariant(rawValue: 4)
        static let stores = GeoCommandVariant(rawValue: 8)
        static let readOnly = GeoCommandVariant(rawValue: 16)
    }

    private struct GeoQuery {
        var center: Geohash.Coordinates?
        var shape: GeoShape?
        /// The length of the query's distance unit, in metres.
        var unit = 1.0
        var (hasCenter, hasShape) = (false, false)
        var (isByMember, isByRadius) = (false, false)
        var (tellsDistance, tellsHash, tellsPlace) = (false, false, false)
        var isAny = false
        var isDescending: Bool?
        var count: Int?
        var target: ByteString?
        var storesDistance = false

        var extraReplyFieldCount: Int { (tellsDistance ? 1 : 0) + (tellsHash ? 1 : 0) + (tellsPlace ? 1 : 0) }
    }

    private struct GeoResult {
        var member: ByteString
        var score: Double
        var coordinates: Geohash.Coordinates
        /// The distance from the centre of the search, in metres.
        var distance: Double
    }

    mutating func searchGeoMembers(_ form: GeoCommandVariant) throws(RedisError) {
        let source = form.contains(.stores) ? 2 : 1
        let sorted = try geoSortedSet(atItemIndex: findItemIndexForRead(arguments[source]))
        var query = try parseCenterAndRadius(form, sorted)
        try parseGeoOptions(form, sorted, &query)
        try validateGeoQuery(form, query)
        guard let sorted, let center = query.center, let shape = query.shape else {
            guard let target = query.target else { return reply.writeEmptyArray() }
            if deleteKey(target) { notifyKeyEvent(.generic, "del", target) }
            return reply.writeInteger(0)
        }
        var found = findGeoMembers(
            in: sorted, around: center, within: shape, atMost: query.isAny ? query.count : nil)
        let isDescending = query.isDescending ?? (query.count != nil && !query.isAny ? false : nil)
        if let isDescending {
            found = found.enumerated().sorted { one, two in
                if one.element.distance == two.element.distance { return one.offset < two.offset }
                return (one.element.distance < two.element.distance) != isDescending
            }.map(\.element)
        }
        if let count = query.count { found = Array(found.prefix(count)) }
        if let target = query.target { return storeGeoResults(found, form, query, under: target) }
        reply.writeArrayHeader(found.count)
        for one in found { writeGeoResult(one, query) }
    }

    /// Parses the centre and radius that precede the options of GEORADIUS and GEORADIUSBYMEMBER. Returns an empty query for
    /// GEOSEARCH, and for GEORADIUSBYMEMBER if the key doesn't exist.
    private func parseCenterAndRadius(_ form: GeoCommandVariant, _ sorted: SortedSetObject?)
        throws(RedisError) -> GeoQuery
    {
        var query = GeoQuery()
        if form.contains(.byPlace) {
            query.center = try parseCoordinates(atArgument: 2)
            try parseGeoRadius(4, &query)
        } else if form.contains(.byMember), let sorted {
            query.center = try place(of: arguments[2], in: sorted)
            try parseGeoRadius(3, &query)
        }
        return query
    }

    private func place(of member: ByteString, in sorted: SortedSetObject) throws(RedisError)
        -> Geohash.Coordinates
    {
        guard let score = sorted.score(of: member) else {
            throw RedisError("could not decode requested zset member")
        }
        return Geohash(score: score).coordinates
    }

    private func parseGeoRadius(_ index: Int, _ query: inout GeoQuery) throws(RedisError) {
        let radius = try doubleArgument(index, or: RedisError("need numeric radius"))
        guard radius >= 0 else { throw RedisError("radius cannot be negative") }
        query.unit = try parseDistanceUnit(index + 1)
        query.shape = .circle(radius: radius * query.unit)
    }

    private func parseGeoBox(_ index: Int, _ query: inout GeoQuery) throws(RedisError) {
        let width = try doubleArgument(index, or: RedisError("need numeric width"))
        let height = try doubleArgument(index + 1, or: RedisError("need numeric height"))
        guard width >= 0, height >= 0 else { throw RedisError("height or width cannot be negative") }
        query.unit = try parseDistanceUnit(index + 2)
        query.shape = .box(width: width * query.unit, height: height * query.unit)
    }

    // MARK: Options

    private func parseGeoOptions(
        _ form: GeoCommandVariant, _ sorted: SortedSetObject?, _ query: inout GeoQuery
    ) throws(RedisError) {
        var position = form.contains(.search) ? 2 : form.contains(.byPlace) ? 6 : 5
        if form.contains(.stores) {
            position = 3
            query.target = arguments[1]
        }
        while position < arguments.count {
            let word = arguments[position]
            let left = arguments.count - position - 1
            if word.equalsKeyword("withdist") {
                query.tellsDistance = true
            } else if word.equalsKeyword("withhash") {
                query.tellsHash = true
            } else if word.equalsKeyword("withcoord") {
                query.tellsPlace = true
            } else if word.equalsKeyword("any") {
                query.isAny = true
            } else if word.equalsKeyword("asc") || word.equalsKeyword("desc") {
                query.isDescending = word.equalsKeyword("desc")
            } else if word.equalsKeyword("count"), left >= 1 {
                position += 1
                let count = try integerArgument(position)
                guard count > 0 else { throw RedisError("COUNT must be > 0") }
                query.count = Int(count)
            } else if form.contains(.search) {
                position += try parseGeoSearchOption(form, position, left, sorted, &query)
            } else if !form.contains(.readOnly),
                word.equalsKeyword("store") || word.equalsKeyword("storedist"), left >= 1
            {
                position += 1
                (query.target, query.storesDistance) = (arguments[position], word.equalsKeyword("storedist"))
            } else {
                throw .syntax
            }
            position += 1
        }
    }

    /// Parses the GEOSEARCH option at argument `index`, and returns the number of values that it consumed after its keyword.
    private func parseGeoSearchOption(
        _ form: GeoCommandVariant, _ index: Int, _ left: Int, _ sorted: SortedSetObject?,
        _ query: inout GeoQuery
    ) throws(RedisError) -> Int {
        let word = arguments[index]
        if word.equalsKeyword("frommember"), left >= 1, !query.hasCenter || query.isByMember {
            if let sorted { query.center = try place(of: arguments[index + 1], in: sorted) }
            query.hasCenter = true
            query.isByMember = true
            return 1
        }
        if word.equalsKeyword("fromlonlat"), left >= 2, !query.isByMember {
            query.center = try parseCoordinates(atArgument: index + 1)
            query.hasCenter = true
            return 2
        }
        if word.equalsKeyword("byradius"), left >= 2, !query.hasShape || query.isByRadius {
            try parseGeoRadius(index + 1, &query)
            query.hasShape = true
            query.isByRadius = true
            return 2
        }
        if word.equalsKeyword("bybox"), left >= 3, !query.isByRadius {
            try parseGeoBox(index + 1, &query)
            query.hasShape = true
            return 3
        }
        guard word.equalsKeyword("storedist"), form.contains(.stores) else { throw .syntax }
        query.storesDistance = true
        return 0
    }

    private func validateGeoQuery(_ form: GeoCommandVariant, _ query: GeoQuery) throws(RedisError) {
        if query.target != nil, query.extraReplyFieldCount > 0 {
            let name = form.contains(.stores) ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS"
            throw RedisError("\(name) is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        }
        if form.contains(.search), !query.hasCenter {
            throw RedisError("exactly one of FROMMEMBER or FROMLONLAT can be specified for ", arguments[0])
        }
        if form.contains(.search), !query.hasShape {
            throw RedisError("exactly one of BYRADIUS and BYBOX can be specified for ", arguments[0])
        }
        if query.isAny, query.count == nil { throw RedisError("the ANY argument requires COUNT argument") }
    }

    // MARK: Results

    private func findGeoMembers(
        in sorted: SortedSetObject, around center: Geohash.Coordinates, within shape: GeoShape,
        atMost count: Int?
    ) -> [GeoResult] {
        var found: [GeoResult] = []
        for range in center.scoreRanges(of: shape) {
            let low = Double(range.lowerBound)
            let high = Double(range.upperBound)
            let first = sorted.tree.countBefore { score, _ in score < low }
            let end = sorted.tree.countBefore { score, _ in score < high }
            sorted.tree.forEach(in: first..<end) { score, member in
                let coordinates = Geohash(score: score).coordinates
                guard found.count < count ?? .max,
                    let distance = center.distance(to: coordinates, within: shape)
                else { return }
                found.append(
                    GeoResult(member: member, score: score, coordinates: coordinates, distance: distance))
            }
        }
        return found
    }

    private mutating func writeGeoResult(_ one: GeoResult, _ query: GeoQuery) {
        if query.extraReplyFieldCount > 0 { reply.writeArrayHeader(query.extraReplyFieldCount + 1) }
        reply.writeBulk(one.member)
        if query.tellsDistance {
            reply.writeBulk(
                ByteString(DecimalText.formatFixedPoint(one.distance / query.unit, decimalPlaces: 4)))
        }
        if query.tellsHash {
            reply.writeInteger(Int(clamping: Int64(exactly: one.score.rounded(.towardZero)) ?? 0))
        }
        if query.tellsPlace { writeCoordinates(one.coordinates) }
    }

    private mutating func storeGeoResults(
        _ found: [GeoResult], _ form: GeoCommandVariant, _ query: GeoQuery, under target: ByteString
    ) {
        let sorted = SortedSetObject(hash: hash)
        for one in found {
            let score = query.storesDistance ? one.distance / query.unit : one.score
            sorted.set(one.member, score, limits: settings)
        }
        if storeResultOrDeleteKeyIfEmpty(.sorted(sorted), under: target, isEmpty: found.isEmpty) {
            notifyKeyEvent(.sorted, form.contains(.search) ? "geosearchstore" : "georadiusstore", target)
        }
        reply.writeInteger(found.count)
    }
}
