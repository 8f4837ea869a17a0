// Geospatial commands, which store locations in a sorted set: GEOADD, GEOPOS, GEODIST, GEOHASH (Redis's geo.c).

extension Keyspace {
    /// Parses the longitude at argument `index` and the latitude that follows it.
    func parseCoordinates(atArgument index: Int) throws(RedisError) -> Geohash.Coordinates {
        let longitude = try doubleArgument(index)
        let latitude = try doubleArgument(index + 1)
        guard let coordinates = Geohash.Coordinates(longitude, latitude) else {
            let texts = [longitude, latitude].map { DecimalText.formatFixedPoint($0, decimalPlaces: 6) }
            throw RedisError(
                "invalid longitude,latitude pair ",
                ByteString(texts[0] + [UInt8(ascii: ",")] + texts[1]))
        }
        return coordinates
    }

    /// Parses the distance unit at argument `index`, and returns its length in metres.
    func parseDistanceUnit(_ index: Int) throws(RedisError) -> Double {
        let word = arguments[index]
        if word.equalsKeyword("m") { return 1 }
        if word.equalsKeyword("km") { return 1000 }
        if word.equalsKeyword("ft") { return 0.3048 }
        if word.equalsKeyword("mi") { return 1609.34 }
        throw RedisError("unsupported unit provided. please use M, KM, FT, MI")
    }

    mutating func addGeoMembers() throws(RedisError) {
        var first = 2
        var onlyNew = false
        var onlyExisting = false
        while first < arguments.count {
            if arguments[first].equalsKeyword("nx") {
                onlyNew = true
            } else if arguments[first].equalsKeyword("xx") {
                onlyExisting = true
            } else if !arguments[first].equalsKeyword("ch") {
                break
            }
            first += 1
        }
        guard (arguments.count - first) % 3 == 0, !(onlyNew && onlyExisting) else { throw .syntax }
        var words = ContiguousArray(arguments[..<first])
        for index in stride(from: first, to: arguments.count, by: 3) {
            words.append(
                ByteString(
                    DecimalText.bytes(
                        of: Int64(Geohash(try parseCoordinates(atArgument: index)).interleavedBits)))
            )
            words.append(arguments[index + 2])
        }
        swap(&arguments, &words)
        defer { arguments = words }
        try executeZADD()
    }

    func geoSortedSet(atItemIndex index: Int?) throws(RedisError) -> SortedSetObject? {
        guard let index else { return nil }
        guard case .sorted(let sorted) = value(at: index) else { throw .wrongType }
        return sorted
    }

    mutating func replyWithGeoPositions() throws(RedisError) {
        let sorted = try geoSortedSet(atItemIndex: findItemIndexForRead(arguments[1]))
        reply.writeArrayHeader(arguments.count - 2)
        for index in 2..<arguments.count {
            guard let score = sorted?.score(of: arguments[index]) else {
                reply.writeNullArray()
                continue
            }
            writeCoordinates(Geohash(score: score).coordinates)
        }
    }

    mutating func writeCoordinates(_ coordinates: Geohash.Coordinates) {
        reply.writeArrayHeader(2)
        reply.writeHumanReadableDouble(coordinates.longitude)
        reply.writeHumanReadableDouble(coordinates.latitude)
    }

    mutating func replyWithGeoDistance() throws(RedisError) {
        guard arguments.count <= 5 else { throw .syntax }
        let unit = arguments.count == 5 ? try parseDistanceUnit(4) : 1
        guard let sorted = try geoSortedSet(atItemIndex: findItemIndexForRead(arguments[1])),
            let one = sorted.score(of: arguments[2]), let two = sorted.score(of: arguments[3])
        else { return reply.writeNull() }
        let distance = Geohash(score: one).coordinates.distance(to: Geohash(score: two).coordinates)
        reply.writeBulk(ByteString(DecimalText.formatFixedPoint(distance / unit, decimalPlaces: 4)))
    }

    mutating func replyWithGeohashes() throws(RedisError) {
        let sorted = try geoSortedSet(atItemIndex: findItemIndexForRead(arguments[1]))
        reply.writeArrayHeader(arguments.count - 2)
        for index in 2..<arguments.count {
            if let score = sorted?.score(of: arguments[index]) {
                reply.writeBulk(Geohash(score: score).text)
            } else {
                reply.writeNull()
            }
        }
    }
}

extension DecimalText {
    /// Formats `value` with `fraction` decimal places, like C's `%.*f`.
    static func formatFixedPoint(_ value: Double, decimalPlaces fraction: Int) -> [UInt8] {
        if value.sign == .minus {
            return [UInt8(ascii: "-")] + formatFixedPoint(-value, decimalPlaces: fraction)
        }
        if value.isInfinite { return Array("inf".utf8) }
        guard value != 0, value.isFinite else {
            return Array("0.".utf8) + [UInt8](repeating: 48, count: fraction)
        }
        let exponent = value.isNormal ? Int(value.exponent) - 52 : -1074
        let significand =
            value.isNormal ? value.significandBitPattern | 1 << 52 : value.significandBitPattern
        var digits = ExactDecimal(significand: significand, exponent: exponent)
        digits.round(toFractionDigits: fraction)
        var text = digits.fixedNotation(isNegative: false)
        let point = text.firstIndex(of: UInt8(ascii: "."))
        if point == nil { text.append(UInt8(ascii: ".")) }
        let written = text.count - 1 - (point ?? text.count - 1)
        return text + [UInt8](repeating: 48, count: max(fraction - written, 0))
    }
}

extension RESPWriter {
    /// Writes a number formatted like `%.17Lf` without trailing zeros: a double in RESP3, a bulk string in RESP2.
    mutating func writeHumanReadableDouble(_ value: Double) {
        let text = ExtendedDouble(exactly: value).text
        guard isRESP3 else { return writeBulk(text) }
        bytes.append(UInt8(ascii: ","))
        bytes += text.bytes + [13, 10]
    }
}
