"""What `zkv worker` runs. It does not import the tasks itself."""

from zkv.django import get_app

app = get_app()
