"""Erasing an end user takes their lines out of batches, and no others."""

from tests.support.deployments.batches.fixtures import line, until
from tests.support.deployments.operating.erasing import ANNA, SECRET, files_with, run_erase


def test_batches_lose_an_end_users_lines_and_go_on_with_the_others(world):
    def lines(prompt):
        hers = [line(f"{SECRET}-1", SECRET, user=ANNA), line(f"{SECRET}-2", f"{prompt} {SECRET}", extra_body={"safety_identifier": ANNA})]
        broken = f"{{'custom_id': '{SECRET}', 'body': {{'user': '{ANNA}'}}}}"
        return [*hers, "", broken, line("bob", prompt, user="bob")]

    world.start_dispatcher()
    ended = world.send(lines("a cube"))
    world.ended(ended)
    running = world.send(lines("wait"))
    until(lambda: len(world.held) == 2)
    assert run_erase(world.storage, "local", "--user", ANNA, "--yes").exit_code == 0
    world.is_holding = False
    for batch in (ended, running):
        _, output, errors = world.ended(batch)
        results = {result["line"]: result["custom_id"] or result["error"]["code"] for result in (*output, *errors)}
        assert results == {1: "erased", 2: "erased", 4: "erased", 5: "bob"}
    assert files_with(world.api.args.folder, SECRET) == []


def test_lines_that_no_batch_has_read_yet_are_erased_too(world):
    batch = world.send([line(SECRET, user=ANNA), line("bob", "a sign with 'user': 'bob'", user="")])
    for nobody in ("", "bob"):
        assert run_erase(world.storage, "local", "--user", nobody, "--yes").exit_code == 2
    assert run_erase(world.storage, "local", "--user", ANNA, "--yes").exit_code == 0
    world.start_dispatcher()
    _, (made,), (lost,) = world.ended(batch)
    assert made["custom_id"] == "bob" and "erased" in lost["error"]["message"]
    assert files_with(world.api.args.folder, SECRET) == []
