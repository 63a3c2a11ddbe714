import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from zkv.gateway.redis import limits
from zkv.gateway.redis.data import rows as r
from zkv.gateway.redis.data.collections import HashValue, ListValue, SortedSet, new

CHANGES = st.lists(st.tuples(st.sampled_from("iiiips"), st.integers(0, 10_000), st.integers(0, 1_500)), max_size=60)


def store(value):
    """The head row and the pages of a value, as a view writes them."""
    head = r.encode_collection(value, 0, b"12345678")
    pages = {
        (part, page.number): r.encode_page(one.items(page))
        for part, one in enumerate(value.lists)
        for page in one.pages
    }
    return head, pages


@seed(1)
@settings(max_examples=60)
@given(CHANGES)
def test_a_paged_list_is_a_list_also_after_it_was_stored(changes):
    value, model = new(ListValue), []
    for kind, place, size in changes:
        element = b"%d" % place + b"x" * size
        if kind == "i":
            place %= len(model) + 1
            value.elements.insert(place, element)
            model.insert(place, element)
        elif model:
            place %= len(model)
            if kind == "p":
                assert value.elements.pop(place) == model.pop(place)
            else:
                value.elements[place] = model[place] = element
        head, pages = store(value)
        value = r.decode_head(head, lambda part, number, pages=pages: r.decode_page(pages[part, number])).value
        assert len(value) == len(model)
    assert list(value.elements) == model
    assert value.elements.slice(1, 4) == model[1:4]


@seed(1)
@settings(max_examples=60)
@given(st.lists(st.tuples(st.booleans(), st.binary(max_size=3), st.binary(max_size=900)), max_size=80))
def test_a_hash_finds_its_fields_in_any_page(changes):
    value, model = new(HashValue), {}
    for is_put, field, text in changes:
        if is_put:
            assert value.put(field, text) is (field not in model)
            model[field] = text
        else:
            assert value.remove(field) is (model.pop(field, None) is not None)
    assert dict(value.items()) == model
    assert all(value.get(field) == text for field, text in model.items())


def test_a_push_to_a_long_list_changes_one_page():
    value = new(ListValue, [b"x" * 100] * 1_000)
    head, pages = store(value)
    assert len(pages) > 20
    assert len(head) < limits.PAGE_BYTES
    loaded = []

    def fetch(part, number):
        loaded.append(number)
        return r.decode_page(pages[part, number])

    value = r.decode_head(head, fetch).value
    value.elements.insert(len(value), b"last")
    assert len(loaded) == 1
    assert sum(page.is_changed for page in value.lists[0].pages) <= 2


def test_a_sorted_set_is_ordered_by_score_and_then_by_member():
    value = new(SortedSet, [(b"b", 1.0), (b"a", 1.0), (b"c", 0.5)])
    assert [member for _, member in value.by_score] == [b"c", b"a", b"b"]
    value.put(b"c", 2.0)
    assert value.rank(b"c") == (2, 2.0)


@pytest.mark.parametrize(("key", "slot"), [(b"foo", 12182), (b"{user1}.cart", 8106), (b"a{b}{c}", 3300), (b"", 0)])
def test_the_slot_is_that_of_redis_cluster(key, slot):
    assert r.slot_of(key) == slot


def test_empty_braces_are_no_hash_tag():
    assert r.slot_of(b"{}x") != r.slot_of(b"{}y")
