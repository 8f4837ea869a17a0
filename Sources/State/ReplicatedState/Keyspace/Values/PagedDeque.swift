/// A paged double-ended queue of a list's elements. Copies share the pages that neither of them changes.
///
/// No page is empty, and all but the first and the last are full.
struct PagedDeque: Sendable {
    struct Page: Sendable {
        fileprivate var elements: ContiguousArray<ByteString> = []
        fileprivate var bytes = 0

        fileprivate mutating func insert(_ element: ByteString, at index: Int) {
            bytes += element.count
            elements.insert(element, at: index)
        }

        fileprivate mutating func remove(at index: Int) -> ByteString {
            bytes -= elements[index].count
            return elements.remove(at: index)
        }
    }

    private static var pageSize: Int { 256 }

    private var pages: [Page] = []
    private(set) var count = 0
    /// Sum of the elements' lengths, in bytes.
    private(set) var elementBytes = 0

    init() {}

    var isEmpty: Bool { count == 0 }

    /// The element at `index`, 0 ..< count.
    subscript(index: Int) -> ByteString {
        get {
            let (page, position) = locate(index)
            return pages[page].elements[position]
        }
        set {
            let (page, position) = locate(index)
            let growth = newValue.count - pages[page].elements[position].count
            elementBytes += growth
            pages[page].bytes += growth
            pages[page].elements[position] = newValue
        }
    }

    @inline(__always)
    private func locate(_ index: Int) -> (page: Int, position: Int) {
        let behind = index - elementCount(inPage: 0)
        return behind < 0 ? (0, index) : (1 + behind / PagedDeque.pageSize, behind % PagedDeque.pageSize)
    }

    @inline(__always)
    private func elementCount(inPage page: Int) -> Int { pages[page].elements.count }

    // MARK: Single elements

    mutating func append(_ element: ByteString) {
        if pages.isEmpty || elementCount(inPage: pages.count - 1) == PagedDeque.pageSize {
            pages.append(Page())
        }
        insertIntoPage(element, page: pages.count - 1, at: elementCount(inPage: pages.count - 1))
    }

    mutating func prepend(_ element: ByteString) {
        if pages.isEmpty || elementCount(inPage: 0) == PagedDeque.pageSize { pages.insert(Page(), at: 0) }
        insertIntoPage(element, page: 0, at: 0)
    }

    mutating func popFirst() -> ByteString { removeFromPage(0, 0) }

    mutating func popLast() -> ByteString {
        removeFromPage(pages.count - 1, elementCount(inPage: pages.count - 1) - 1)
    }

    /// Inserts an element before `index` (0 ... count). If its page overflows, elements move from page to page towards the nearer end.
    mutating func insert(_ element: ByteString, at index: Int) {
        if index == count { return append(element) }
        var (page, position) = locate(index)
        insertIntoPage(element, page: page, at: position)
        let isToHead = index < count / 2
        while elementCount(inPage: page) > PagedDeque.pageSize {
            let extra = removeFromPage(page, isToHead ? 0 : PagedDeque.pageSize)
            page += isToHead ? -1 : 1
            if page < 0 { return prepend(extra) }
            if page == pages.count { return append(extra) }
            position = isToHead ? elementCount(inPage: page) : 0
            insertIntoPage(extra, page: page, at: position)
        }
    }

    private mutating func remove(at index: Int) {
        var (page, position) = locate(index)
        let last = pages.count - 1
        let isFromHead = index < count / 2
        _ = removeFromPage(page, position)
        while page > 0, page < last {
            let other = isFromHead ? page - 1 : page + 1
            position = isFromHead ? elementCount(inPage: other) - 1 : 0
            insertIntoPage(
                pages[other].elements[position], page: page, at: isFromHead ? 0 : elementCount(inPage: page))
            _ = removeFromPage(other, position)
            page = other
        }
    }

    private mutating func insertIntoPage(_ element: ByteString, page: Int, at index: Int) {
        count += 1
        elementBytes += element.count
        pages[page].insert(element, at: index)
    }

    private mutating func removeFromPage(_ page: Int, _ index: Int) -> ByteString {
        let element = pages[page].remove(at: index)
        if elementCount(inPage: page) == 0 { pages.remove(at: page) }
        count -= 1
        elementBytes -= element.count
        return element
    }

    // MARK: Ranges of elements

    /// Removes `range`, which must be within 0 ..< count. Whole pages are detached without touching their elements.
    ///
    /// - Returns: the detached pages, for the caller to free.
    @discardableResult
    mutating func remove(_ range: Range<Int>) -> [Page] {
        if range.count <= 1 {
            if let index = range.first { remove(at: index) }
            return []
        }
        let isAtHead = range.lowerBound < count - range.upperBound
        let kept = (0..<(isAtHead ? range.lowerBound : count - range.upperBound)).map { _ in
            isAtHead ? popFirst() : popLast()
        }
        var left = range.count
        var whole = 0
        while whole < pages.count, case let page = isAtHead ? whole : pages.count - 1 - whole,
            elementCount(inPage: page) <= left
        {
            left -= elementCount(inPage: page)
            count -= elementCount(inPage: page)
            elementBytes -= pages[page].bytes
            whole += 1
        }
        let positions = isAtHead ? 0..<whole : pages.count - whole..<pages.count
        let removed = Array(pages[positions])
        pages.removeSubrange(positions)
        for _ in 0..<left { _ = isAtHead ? popFirst() : popLast() }
        for element in kept.reversed() { if isAtHead { prepend(element) } else { append(element) } }
        return removed
    }
}
